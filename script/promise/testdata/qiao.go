// This file replaces cmd/qiao in a release's tree. It offers the names through which the release's tests
// run command lines, and passes each to the present program, whose path is the constant presentProgram.
package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/spf13/cobra"
	_ "modernc.org/sqlite"
)

const (
	exitFailed = 1
	exitUsage  = 2
)

type usageError struct{ error }

// message is an error that the program printed.
type message string

func (m message) Error() string { return string(m) }

func (m message) Is(target error) bool {
	if target == os.ErrNotExist {
		target = syscall.ENOENT
	}
	return strings.Contains(string(m), target.Error())
}

const errUnhealthy = message("there are problems")

// sagaOutput is what the tests read of qiao saga run --json.
type sagaOutput struct {
	Status    string
	Variables map[string]any
	States    []struct{ Input any }
}

func main() { os.Exit(run(os.Args[1:])) }

func run(args []string) int {
	if slices.Equal(args, os.Args[1:]) { // this process was started as qiao, so signals must reach the program
		panic(syscall.Exec(presentProgram, append([]string{presentProgram}, args...), os.Environ()))
	}
	cmd := exec.Command(presentProgram, args...)
	_ = cmd.Run() // the exit code is -1 if it did not start
	return cmd.ProcessState.ExitCode()
}

func newRootCommand() *cobra.Command {
	return &cobra.Command{DisableFlagParsing: true, SilenceErrors: true, SilenceUsage: true, RunE: forward}
}

// forward runs the program, and turns its exit code and last message back into an error.
func forward(root *cobra.Command, args []string) error {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(root.Context(), presentProgram, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = root.InOrStdin(), root.OutOrStdout(), &stderr
	err := cmd.Run()
	text := stderr.String()
	if i := strings.LastIndex("\n"+text, "\nqiao: "); err != nil && i >= 0 {
		text, err = text[:i], message(strings.TrimSpace(text[i+len("qiao: "):]))
	}
	fmt.Fprint(root.ErrOrStderr(), text)
	if cmd.ProcessState.ExitCode() == exitUsage {
		return usageError{err}
	}
	return err
}
