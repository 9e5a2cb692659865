package main

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The demo starts copies of its own program as the coordinator and the services. In a test, that program is the test
// binary, so TestMain passes these commands to main.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && slices.Contains([]string{coordinatorCommand, serviceCommand}, os.Args[1]) {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestDemo(t *testing.T) {
	require.NoError(t, run(t.Context(), []string{"-orders", "100", "-concurrency", "4"}))
}

// The demo, and even a program that imports only datasource/at, must be able to open MySQL. Only the build tag
// qiao_no_mysql_parser leaves out the MySQL parser.
func TestTheParserOfMySQLIsLinkedUnlessLeftOut(t *testing.T) {
	const parser = "github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
	linked := func(program, tags string) []string {
		list, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-tags", tags, program).Output()
		require.NoError(t, err)
		return strings.Fields(string(list))
	}
	for _, program := range []string{".", "../../datasource/at"} {
		require.Contains(t, linked(program, ""), parser)
		require.NotContains(t, linked(program, "qiao_no_mysql_parser"), parser)
	}
}
