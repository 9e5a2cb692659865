package main

import (
	"context"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
)

// childCommand is the hidden command with which qiao starts itself as a subprocess, as in "qiao child server". The demo
// and the benchmarks use it.
const childCommand = "child"

// privateChildFlag is an optional first argument of childCommand that leaves the parent in sole control of the child. The
// child then ignores QIAO_* environment variables, which might point to a real store. It also ignores an interrupt from
// the terminal, because the parent still needs the child while it finishes its own work.
const privateChildFlag = "--private"

// newChildCommand returns a command that runs another qiao command until standard input is closed. The parent holds the
// other end of the pipe and never writes to it. When the parent closes the pipe, or dies for any reason, the child
// shuts down as it would on SIGTERM.
func newChildCommand() *cobra.Command {
	return &cobra.Command{
		Use:                childCommand + " COMMAND [FLAGS]",
		Short:              "Run a command until standard input ends",
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			if len(args) > 0 && args[0] == privateChildFlag {
				ctx = context.WithoutCancel(ctx)
				args = args[1:]
				unsetQiaoEnv()
			}
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			go func() { // this goroutine may run until the process exits
				_, _ = io.Copy(io.Discard, cmd.InOrStdin())
				cancel()
			}()
			root := newRootCommand()
			root.SetArgs(args)
			return root.ExecuteContext(ctx)
		},
	}
}

// unsetQiaoEnv removes all QIAO_* variables from the environment.
func unsetQiaoEnv() {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "QIAO_") {
			_ = os.Unsetenv(name) // cannot fail for a valid name
		}
	}
}
