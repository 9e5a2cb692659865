package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// This is an end-to-end test of the coordinator, the SDK, and four services with their databases. Every process is
// killed during the run.
func TestDemoEndsConsistent(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for _, test := range []struct {
		name string
		args func(*testing.T) []string
	}{
		{"SQLite", func(*testing.T) []string { return nil }},
		{"MariaDB", func(t *testing.T) []string { return []string{"--mysql", testenv.MariaDB(t)} }},
	} {
		t.Run(test.name, func(t *testing.T) {
			// Use a program without the race detector. It makes the processes slow, and this test does not read the
			// race reports of the processes that it kills. The package test/faults runs killed processes with the race
			// detector, and checks their reports.
			demo := newDemoCommand(func() (string, error) { return testenv.DemoProgram(t), nil })
			var out bytes.Buffer
			demo.SetOut(&out)
			demo.SetArgs(append([]string{"--orders", "300"}, test.args(t)...))
			require.NoError(t, demo.ExecuteContext(t.Context()), "%s", &out)
			require.True(t, strings.HasSuffix(out.String(), "\nconsistent: yes\n"), "%s", &out)
			for _, name := range []string{"coordinator", "order", "stock", "account", "points"} {
				require.Contains(t, out.String(), "kill -9 "+name)
				require.Contains(t, out.String(), name+" runs again")
			}
		})
	}
}

func TestDemoNamesWhatIsWrong(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"demo --orders -1":                           "want positive numbers",
		"demo --mysql nonsense":                      "want user:password@tcp(host:port)/",
		"demo --mysql nobody@tcp(127.0.0.1:1)/":      "create database",
		"shop --service bakery --dsn file:x":         "no service",
		"child shop --service order --coordinator x": "coordinator",
	} {
		t.Run(args, func(t *testing.T) {
			root := newRootCommand()
			root.SetOut(new(bytes.Buffer))
			root.SetIn(new(neverEnding))
			root.SetArgs(strings.Fields(args))
			require.ErrorContains(t, root.ExecuteContext(t.Context()), want)
		})
	}
}

// neverEnding simulates a standard input that the parent process keeps open.
type neverEnding struct{}

func (*neverEnding) Read([]byte) (int, error) { select {} }
