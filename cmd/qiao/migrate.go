package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/migrate"
	"github.com/qiao-tx/qiao/internal/build"
)

// migrateFlags holds the flags of "qiao migrate".
type migrateFlags struct {
	write, allowDirty, asJSON bool
}

func newMigrateCommand() *cobra.Command {
	var f migrateFlags
	cmd := &cobra.Command{
		Use:   "migrate [DIR]",
		Short: "Migrate a Go program from seata-go to Qiao's SDK",
		Long: `migrate replaces calls to seata-go with their equivalents in Qiao's SDK, in all Go
modules in and below DIR (default: the working directory). It rewrites the client's
initialization, WithGlobalTx, sql.Open with seata-go's drivers, TCC proxies, the filters
for gin and gRPC, log calls and imports. It keeps seatago.yml, which the new client
reads. The client has all of the SDK's safeguards, so it refuses a write without a
context. migrate lists such calls of database/sql.

By default, migrate only prints a diff. Add --write to change the files. On standard
error, it lists the changes that you must make by hand, with file and line, and the
commands that complete the migration. If the program uses a dubbo-go older than v3.3.2,
the list also explains the upgrade that Qiao's Dubbo adapter needs.

The program does not need to compile, and nothing is downloaded. Generated files and
vendor directories are not changed.`,
		Example: `  qiao migrate                       # show the diff for the modules in this directory
  qiao migrate --write ./services    # apply the changes
  qiao migrate --json | jq .left`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usageError{fmt.Errorf("%s takes one directory, got %d (see %q)", cmd.CommandPath(), len(args), cmd.CommandPath()+" --help")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			dir := "."
			if len(args) == 1 {
				dir = args[0]
			}
			return f.run(cmd.Context(), dir, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	flags.BoolVarP(&f.write, "write", "w", false, "change the files (all of them, or none if there is an error)")
	flags.BoolVar(&f.allowDirty, "dirty", false, "write even if the files are not committed to git")
	flags.BoolVar(&f.asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

// migrateReport is the output of "qiao migrate --json".
type migrateReport struct {
	Dir     string `json:"dir"`
	Written bool   `json:"written"`
	// Files lists the files that change, each with its diff.
	Files []migratedFile `json:"files"`
	// Left lists the changes that the user must make by hand.
	Left []migrate.Left `json:"left"`
	// Next lists the commands that complete the migration.
	Next []migrate.Step `json:"next"`
}

type migratedFile struct {
	File string `json:"file"`
	New  bool   `json:"new"`
	Diff string `json:"diff"`
}

func (f *migrateFlags) run(ctx context.Context, dir string, out, stderr io.Writer) error {
	if f.write && !f.allowDirty {
		err := migrate.CheckCommitted(ctx, dir)
		if errors.Is(err, migrate.ErrNotCommitted) {
			return fmt.Errorf("%w: commit them first, so that you can see and undo the change, or give --dirty", err)
		}
		if err != nil {
			return err
		}
	}
	plan, err := migrate.New(dir, chooseSDK(build.Read()))
	if err != nil {
		return err
	}
	if f.write {
		if err := plan.Write(); err != nil {
			return err
		}
	}
	if f.asJSON {
		return f.printJSON(plan, out)
	}
	return f.print(plan, out, stderr)
}

// checkoutPlaceholder stands for the directory of Qiao's source in the printed commands, if that directory is unknown.
const checkoutPlaceholder = "/path/to/qiao"

// chooseSDK decides how the migrated modules get Qiao's SDK. Like "qiao new", it prefers a checkout if this program was
// built from source, because go get cannot download a version that is not published.
func chooseSDK(running build.Info) migrate.AddSDK {
	checkout := ""
	if !running.Fetched() {
		checkout = findQiaoCheckout()
	}
	if checkout == "" && running.Requirable() {
		return migrate.GoGet(running.Version)
	}
	return func(modules []string) (commands []string) {
		for _, module := range modules {
			dir := filepath.Join(cmp.Or(checkout, checkoutPlaceholder), strings.TrimPrefix(module, "github.com/qiao-tx/qiao"))
			commands = append(commands, "go mod edit -replace "+shellQuote(module+"="+filepath.ToSlash(dir)))
		}
		return commands
	}
}

func (f *migrateFlags) printJSON(plan *migrate.Plan, out io.Writer) error {
	// The slices are never nil, so that JSON shows an empty list as [] and not as null.
	report := migrateReport{
		Dir:     plan.Dir,
		Written: f.write,
		Files:   []migratedFile{},
		Left:    append([]migrate.Left{}, plan.Left...),
		Next:    append([]migrate.Step{}, plan.Next...),
	}
	for _, file := range plan.Files {
		diff, err := file.Diff()
		if err != nil {
			return err
		}
		report.Files = append(report.Files, migratedFile{File: file.Name, New: file.Old == nil, Diff: diff})
	}
	return printJSON(out, report)
}

// print writes the diff to out, or with --write the paths of the changed files. Instructions for the user go to stderr.
func (f *migrateFlags) print(plan *migrate.Plan, out, stderr io.Writer) error {
	if !plan.Found {
		fmt.Fprintf(stderr, "nothing in %s uses seata-go\n", plan.Dir)
		return nil
	}
	if f.write {
		for _, file := range plan.Files {
			if _, err := fmt.Fprintln(out, filepath.Join(plan.Dir, file.Name)); err != nil {
				return err
			}
		}
	} else {
		diff, err := plan.Diff()
		if err != nil {
			return err
		}
		if _, err := io.WriteString(out, diff); err != nil {
			return err
		}
	}

	if len(plan.Left) > 0 {
		fmt.Fprintf(stderr, "\nLeft to do by hand:\n")
	}
	for _, change := range plan.Left {
		subject := ""
		if change.What != "" {
			subject = change.What + ": "
		}
		fmt.Fprintf(stderr, "%s:%d: %s%s\n", filepath.Join(plan.Dir, change.File), change.Line, subject, change.Do)
	}

	if len(plan.Next) > 0 {
		fmt.Fprintf(stderr, "\nThen:\n")
	}
	for _, step := range plan.Next {
		command := step.Command
		if dir := filepath.Join(plan.Dir, step.Dir); dir != "." {
			command = fmt.Sprintf("(cd %s && %s)", shellQuote(dir), command)
		}
		fmt.Fprintln(stderr, "  "+command)
	}
	if slices.ContainsFunc(plan.Next, func(s migrate.Step) bool { return strings.Contains(s.Command, "="+checkoutPlaceholder) }) {
		fmt.Fprintf(stderr, "\nWrite the directory of your clone of Qiao in place of %s. "+
			"This build of qiao is no published version, so Go cannot download its SDK.\n", checkoutPlaceholder)
	}
	if plan.OpensDatabase {
		fmt.Fprint(stderr, "\nQiao refuses a write whose context has neither a global transaction nor datasource.AllowLocal. "+
			"migrate lists only direct calls of database/sql without a context. To find the others, such as those of an ORM, "+
			"run the program with Strict: datasource.StrictLog in datasource.Config.\n")
	}
	for _, file := range plan.Clients {
		fmt.Fprintf(stderr, "\nSeata's coordinator needs Without: client.CheckedCommits. If you run it and not Qiao's, "+
			"add cfg.Without = client.CheckedCommits to Open in %s.\n", filepath.Join(plan.Dir, file))
	}
	return nil
}
