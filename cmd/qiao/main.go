// Command qiao runs the transaction coordinator ("qiao server"), and provides the tools to develop services for it and
// to operate it.
//
// This package parses flags and prints results, and leaves the real work to other packages. Packages that only this
// program uses are under cmd/qiao/internal.
//
// Start with newRootCommand in main.go, which lists all subcommands. Most files are named after their subcommand:
// store_backup.go implements "qiao store backup", for example. The commands that call a running server's HTTP API share
// the helpers in connect.go and api_command.go.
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

// lowPriorityAnnotation is the cobra annotation that marks a command to run at the lowest CPU priority. The annotation's value
// gives the reason.
const lowPriorityAnnotation = "low priority"

// usageError wraps an error caused by an invalid command line, as opposed to a failure of the requested work. It makes
// the program exit with exitUsage.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func main() { os.Exit(run(os.Args[1:])) }

// run executes the command line and returns the exit code. An interrupt or a SIGTERM cancels the command's context.
func run(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	root := newRootCommand()
	root.SetArgs(args)
	// Lower the priority here rather than in the command itself. Tests execute commands inside the test process, and
	// every process that the tests started afterwards would inherit the low priority.
	root.PersistentPreRun = func(cmd *cobra.Command, _ []string) {
		if _, marked := cmd.Annotations[lowPriorityAnnotation]; marked {
			lowerPriority()
		}
	}
	err := root.ExecuteContext(ctx)
	if err == nil {
		return 0
	}
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		err = context.Cause(ctx) // the cause names the signal
	}
	fmt.Fprintf(os.Stderr, "qiao: %s\n", escapeLines(err.Error(), "\n"))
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
		// The maximum edit distance at which a subcommand is suggested for a typo.
		SuggestionsMinimumDistance: 2,
		Args:                       rejectUnknownSubcommand,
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
	const otherGroup = "Other commands"
	addGroup(root, otherGroup, newVersionCommand())
	root.SetCompletionCommandGroupID(otherGroup)
	root.AddCommand(newBenchResponderCommand(), newChildCommand(), newShopCommand()) // hidden
	extendDurationFlags(root)
	root.SetHelpCommand(newHelpCommand())
	root.SetHelpCommandGroupID(otherGroup)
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

// newHelpCommand replaces cobra's default help command. The difference is that an unknown command name is an error.
func newHelpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [command]",
		Short: "Show the help of a command, with all its flags",
		Example: `  qiao help tx list
  qiao help server`,
		RunE: func(cmd *cobra.Command, args []string) error {
			subject, rest, err := cmd.Root().Find(args)
			if err != nil {
				return err
			}
			if len(rest) > 0 {
				return rejectUnknownSubcommand(subject, rest)
			}
			subject.InitDefaultHelpFlag() // cobra adds these two only to the command that it runs
			subject.InitDefaultVersionFlag()
			return subject.Help()
		},
	}
}

// rejectUnknownSubcommand is the argument validator for commands that only group subcommands. Any remaining argument is an unknown
// subcommand, so it returns a usage error that suggests the closest match.
func rejectUnknownSubcommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	err := fmt.Errorf("there is no command %q", cmd.CommandPath()+" "+args[0])
	if suggestions := cmd.SuggestionsFor(args[0]); len(suggestions) > 0 {
		return usageError{fmt.Errorf("%w; did you mean %q?", err, cmd.CommandPath()+" "+suggestions[0])}
	}
	return usageError{fmt.Errorf("%w; see %q", err, cmd.CommandPath()+" --help")}
}

// noArguments is the argument validator for commands that take no positional arguments.
func noArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return usageError{fmt.Errorf("%s takes no arguments, got %q (see %q)", cmd.CommandPath(), args[0], cmd.CommandPath()+" --help")}
}

// rejectZeroFlags returns a usage error if any of the named flags was explicitly set to zero. The packages that do the
// work would silently treat a zero as "use the default".
func rejectZeroFlags(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		flag := cmd.Flags().Lookup(name)
		isZero := flag.Value.String() == "0" || flag.Value.String() == "0s"
		if flag.Changed && isZero {
			return usageError{fmt.Errorf("--%s %s: want more than 0; leave the flag out for the default, %s", name, flag.Value, flag.DefValue)}
		}
	}
	return nil
}
