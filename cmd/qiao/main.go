// Command qiao is the transaction coordinator and the tools around it.
//
// It parses flags and prints, with a file for each subcommand. The work is done by other packages; those that only this
// program uses are below cmd/qiao/internal.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/internal/build"
)

// Exit codes, as --help lists them.
const (
	exitFailed = 1
	exitUsage  = 2
)

// lowPriority is the annotation of a command that runs at the lowest CPU priority.
const lowPriority = "low priority"

// usageError is a mistake in the command line, as opposed to a failure of the
// work it asked for.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func main() { os.Exit(run(os.Args[1:])) }

// run carries the command line out and returns the exit code. An interrupt or
// a SIGTERM ends the command's context.
func run(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	root := newRootCommand()
	root.SetArgs(args)
	// Only here: a test runs commands in its own process, and everything that this started later would inherit the priority.
	root.PersistentPreRun = func(cmd *cobra.Command, _ []string) {
		if _, marked := cmd.Annotations[lowPriority]; marked {
			lowerPriority()
		}
	}
	err := root.ExecuteContext(ctx)
	if err == nil {
		return 0
	}
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		err = context.Cause(ctx) // names the signal
	}
	fmt.Fprintf(os.Stderr, "qiao: %s\n", visibleLines(err.Error(), "\n"))
	if errors.As(err, new(usageError)) {
		return exitUsage
	}
	return exitFailed
}

func newRootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "qiao",
		Short: "One global transaction across Go, Java and any database",
		Long: `Qiao makes changes in several services and databases commit or roll back together,
as one global transaction. This program runs the coordinator, which is the server that
tracks those transactions, and has the tools to develop and operate with it. The
coordinator speaks Apache Seata's protocol.

Exit codes: 0 success, 1 failure, 2 invalid command line.`,
		Example: `  qiao demo                 # watch global transactions survive crashes
  qiao new service order    # create a sample service
  qiao server               # run a coordinator on 127.0.0.1:8091
  qiao tx list              # list its open transactions`,
		Version:       build.Read().Version,
		SilenceErrors: true,
		SilenceUsage:  true,
		// How far from a command a mistyped one may be.
		SuggestionsMinimumDistance: 2,
		Args:                       knownCommand,
		RunE:                       func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return usageError{fmt.Errorf("%w (see %q)", err, cmd.CommandPath()+" --help")}
	})
	addGroup(root, "Try Qiao",
		newDemoCommand(os.Executable), newBenchCommand())
	addGroup(root, "Develop a service",
		newNewCommand(), newExplainCommand(), newGenCommand(), newSagaCommand(), newMigrateCommand())
	addGroup(root, "Prepare a service's database",
		newUndoTableCommand(), newFenceTableCommand(), newOutboxTableCommand(), newInboxTableCommand())
	addGroup(root, "Run a coordinator",
		newServerCommand(), newClusterCommand(), newStoreCommand())
	addGroup(root, "Inspect and repair transactions",
		newTransactionCommand(), newLockCommand(), newTopCommand(), newDoctorCommand(), newMCPCommand(), newFrameCommand())
	addGroup(root, "Control access",
		newAccountCommand(), newLoginCommand(), newLogoutCommand(), newCertCommand())
	const other = "Other commands"
	addGroup(root, other, newVersionCommand())
	root.SetCompletionCommandGroupID(other)
	root.AddCommand(newBenchResponderCommand(), newChildCommand(), newShopCommand()) // hidden
	widenDurations(root)
	root.SetHelpCommand(newHelpCommand())
	root.SetHelpCommandGroupID(other)
	return root
}

// addGroup adds commands to root, whose help lists them under the title. The title is also the group's ID.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, cmd := range commands {
		cmd.GroupID = title
		root.AddCommand(cmd)
	}
}

// newHelpCommand is cobra's, except that it refuses what is no command.
func newHelpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [command]",
		Short: "Show the help of a command, with all its flags",
		Example: `  qiao help tx list
  qiao help server`,
		RunE: func(cmd *cobra.Command, args []string) error {
			about, rest, err := cmd.Root().Find(args)
			if err != nil {
				return err
			}
			if len(rest) > 0 {
				return knownCommand(about, rest)
			}
			about.InitDefaultHelpFlag() // cobra adds these two only to the command that it runs
			about.InitDefaultVersionFlag()
			return about.Help()
		},
	}
}

// knownCommand refuses what is no subcommand and names the nearest one.
func knownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	err := fmt.Errorf("there is no command %q", cmd.CommandPath()+" "+args[0])
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		return usageError{fmt.Errorf("%w; did you mean %q?", err, cmd.CommandPath()+" "+near[0])}
	}
	return usageError{fmt.Errorf("%w; see %q", err, cmd.CommandPath()+" --help")}
}

// noArguments refuses arguments that a command would ignore.
func noArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return usageError{fmt.Errorf("%s takes no arguments, got %q (see %q)", cmd.CommandPath(), args[0], cmd.CommandPath()+" --help")}
}

// positiveFlags refuses a zero that was given for one of the flags, where the
// work would take it for "the default".
func positiveFlags(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		flag := cmd.Flags().Lookup(name)
		if flag.Changed && (flag.Value.String() == "0" || flag.Value.String() == "0s") {
			return usageError{fmt.Errorf("--%s %s: want more than 0; leave the flag out for the default, %s", name, flag.Value, flag.DefValue)}
		}
	}
	return nil
}
