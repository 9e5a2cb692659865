package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/rm"
)

func newExplainCommand() *cobra.Command {
	var cfg datasource.Config
	var asJSON bool
	var target string
	cmd := &cobra.Command{
		Use:   "explain --dsn DATABASE SQL [ARGUMENT...]",
		Short: "Show how AT would run a statement: its plan, locks and round trips",
		Long: `explain shows how AT (automatic transaction) mode would run one SQL statement in a
global transaction. It does not run the statement: it only reads the database's schema,
and needs no coordinator. Connect as the service's database user, because the plan
depends on that user's privileges.

explain exits with 1 if AT would refuse the statement. Some refusals depend on the
rows; the notes in the output name them, as far as the schema shows them.

If declaring a column as a counter would let transactions share a hot row, explain
names the column and says when that is safe. Pass realistic arguments, because the sign
of an amount decides whether the counter goes up or down.`,
		Example: `  qiao explain --dsn 'app:secret@tcp(127.0.0.1:3306)/shop' 'UPDATE stock SET n = n - ? WHERE id = ?' 2 4711
  qiao explain --dsn 'postgres://app:secret@127.0.0.1/shop' --json 'DELETE FROM orders WHERE id = $1'
  qiao explain --dsn shop.db "INSERT INTO paid VALUES (1, 20)"`,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			args, err := parseFlagsAroundSQL(cmd, args)
			if err != nil {
				return cmd.FlagErrorFunc()(cmd, err)
			}
			if help, _ := cmd.Flags().GetBool("help"); help {
				return cmd.Help()
			}
			if cfg.DSN == "" || len(args) == 0 {
				return usageError{errors.New("give the database with --dsn, and one statement in quotes")}
			}
			cfg.Driver = cmp.Or(cfg.Driver, guessDriver(cfg.DSN))
			if err := checkDatabase(cfg.Driver, cfg.DSN); err != nil {
				return err
			}
			if err := checkSQLiteFileExists(cfg.Driver, cfg.DSN); err != nil {
				return err
			}

			explanation, err := explainStatement(cmd.Context(), target, cfg, args[0], sqlArguments(args[1:]))
			if explanation.Refusal != "" {
				if err == nil && asJSON {
					_ = json.NewEncoder(cmd.OutOrStdout()).Encode(explanation) // the refusal is the error to report
				}
				return errors.New(display.Escape(explanation.Refusal))
			}
			if err != nil {
				return err
			}
			if asJSON {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(explanation)
			}
			return printExplanation(cmd.OutOrStdout(), explanation)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&cfg.DSN, "dsn", "", "the `database`: user:password@tcp(host:port)/name, postgres://user:password@host:port/name, or a file")
	flags.StringVar(&cfg.Driver, "driver", "", "mysql (MariaDB too), pgx (PostgreSQL) or sqlite (default: follows from --dsn)")
	flags.StringVar(&cfg.Counters, "counters", "", "the `columns` in the service's Config.Counters, such as stock.n")
	flags.StringVar(&target, "target", "", "with --counters: ask the coordinator at `host:port` whether it supports shared locks")
	flags.StringVar(&cfg.TrustedTriggers, "trusted-triggers", "", "the `names` in the service's Config.TrustedTriggers, separated by commas")
	flags.BoolVar(&asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

// sqlWithDash matches arguments that begin with a dash but are not flags: negative
// numbers, and SQL statements that begin with a comment, as sqlc's statements do.
// The three alternatives match "-- name: X" (white space before any "="), "--"
// followed by a symbol, and "-5" or "-.5".
var sqlWithDash = regexp.MustCompile(`^(--[^=]*\s|--\W|-\.?\d)`)

// parseFlagsAroundSQL parses the flags in args, and returns the positional arguments. It temporarily adds a prefix to
// arguments that match sqlWithDash, so that the flag parser does not treat them as flags.
func parseFlagsAroundSQL(cmd *cobra.Command, args []string) (positional []string, err error) {
	const mask = "\x00" // cannot occur in a command-line argument
	args = slices.Clone(args)
	for i := 0; i < len(args); i++ {
		name, isLongFlag := strings.CutPrefix(args[i], "--")
		flag := cmd.Flags().Lookup(name)
		takesValue := isLongFlag && flag != nil && flag.NoOptDefVal == ""
		if takesValue {
			i++ // skip the flag's value
		} else if sqlWithDash.MatchString(args[i]) {
			args[i] = mask + args[i]
		}
	}
	err = cmd.Flags().Parse(args)
	for _, arg := range cmd.Flags().Args() {
		positional = append(positional, strings.TrimPrefix(arg, mask))
	}
	return positional, err
}

// explainStatement returns AT's plan for a statement. If target and counters are given, it also asks the coordinator at
// target whether it supports shared locks. If not, it adds a note that the locks on counters will be exclusive.
func explainStatement(ctx context.Context, target string, cfg datasource.Config, query string, args []any) (at.Explanation, error) {
	var notes []string
	if target != "" && cfg.Counters != "" {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		c, err := client.Open(ctx, client.Config{Addresses: []string{target}, ApplicationID: "qiao-explain", Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			return at.Explanation{}, fmt.Errorf("--target: %w", err)
		}
		if !c.RM().(rm.LockSharer).SharesLocks(ctx) {
			notes = []string{"the coordinator at " + target + " cannot share locks, so those of counters are exclusive"}
		}
		_ = c.Close(ctx) // the client has no pending work
	}
	e, err := datasource.Explain(ctx, cfg, query, args...)
	e.Notes = append(e.Notes, notes...)
	return e, err
}

// guessDriver guesses the driver from the form of a DSN.
func guessDriver(dsn string) string {
	switch {
	case strings.HasPrefix(dsn, "postgres://"), strings.HasPrefix(dsn, "postgresql://"), strings.Contains(dsn, "dbname="):
		return "pgx"
	case strings.Contains(dsn, "@"), strings.Contains(dsn, "tcp("):
		return "mysql"
	}
	return "sqlite"
}

// sqlArguments converts command-line arguments to SQL arguments. A plain decimal integer becomes an int64. Everything
// else, including "007", stays a string.
func sqlArguments(texts []string) []any {
	args := make([]any, len(texts))
	for i, text := range texts {
		args[i] = text
		// Only the plain form of an integer survives parsing and formatting unchanged.
		if n, _ := strconv.ParseInt(text, 10, 64); strconv.FormatInt(n, 10) == text {
			args[i] = n
		}
	}
	return args
}

// printExplanation prints e as text, with the title of each section in the left column.
func printExplanation(out io.Writer, e at.Explanation) error {
	var b strings.Builder
	section := func(title string, lines ...string) {
		for _, line := range lines {
			fmt.Fprintf(&b, "%-13s%s\n", title, display.Escape(line))
			title = ""
		}
	}
	// The list of locks begins with the lock key. It says "none" only if it would
	// otherwise be empty.
	if e.LockKey != "" || len(e.Locks) == 0 {
		e.Locks = slices.Insert(e.Locks, 0, cmp.Or(e.LockKey, "none"))
	}
	for i, trip := range e.RoundTrips {
		e.RoundTrips[i] = fmt.Sprintf("%d. %s", i+1, trip)
	}
	section("plan", e.Strategy)
	section("tables", e.Tables...)
	section("locks", e.Locks...)
	section("round trips", e.RoundTrips...)
	section("notes", e.Notes...)
	if e.Counters != "" {
		section("hot rows", `if its rows are contended, add "`+e.Counters+`" to Config.Counters to share them (docs/counters.md)`)
		section("", splitSentences(e.CounterCondition)...)
	}
	_, err := io.WriteString(out, b.String())
	return err
}
