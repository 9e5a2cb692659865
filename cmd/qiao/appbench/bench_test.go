package appbench

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// BenchmarkOrders runs "qiao bench app" on temporary database servers, with the arguments that follow "--". See "make
// orders".
func BenchmarkOrders(b *testing.B) {
	for _, database := range databases[1:] {
		b.Run(database.name, func(b *testing.B) {
			args := append([]string{"bench", "app", "--dsn", database.start(b)}, flag.Args()...)
			cmd := exec.CommandContext(b.Context(), testenv.QiaoProgram(b), args...)
			cmd.Stderr = os.Stderr
			table, err := cmd.Output()
			fmt.Printf("\n### %s\n\n%s\n", database.name, table)
			require.NoError(b, err)
		})
	}
}
