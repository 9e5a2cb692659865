package main

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	_ "github.com/go-sql-driver/mysql" // the driver "mysql"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/spf13/cobra"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/script/ddl"
)

// tableCommand implements the commands that create tables in a service's database: undo-table, fence-table,
// outbox-table and inbox-table.
type tableCommand struct {
	driver, dsn       string
	printOnly, asJSON bool
	// script returns the DDL statements for a driver.
	script func(driver string) (string, error)
	// create executes those statements on db.
	create func(ctx context.Context, db *sql.DB, driver string) error
	// purpose completes the success message "the database is ready for ...".
	purpose string
}

func newUndoTableCommand() *cobra.Command {
	f := tableCommand{
		script: func(driver string) (string, error) {
			dialect, err := datasource.DialectOf(driver)
			if err != nil {
				return "", err
			}
			return datasource.UndoTableDDL(dialect)
		},
		create: func(ctx context.Context, db *sql.DB, driver string) error {
			dialect, err := datasource.DialectOf(driver)
			if err != nil {
				return err
			}
			return datasource.CreateUndoTable(ctx, db, dialect)
		},
		purpose: "AT",
	}
	return f.setUp(&cobra.Command{
		Use:   "undo-table",
		Short: "Create the undo table, which AT (automatic transaction) mode needs",
		Long: `undo-table creates the table undo_log, with Seata's schema, in a service's database. AT
mode stores undo records there: the values of rows before and after a change, which it
needs for a rollback. On SQLite, the command also creates a table that holds the ID of
the database file. Existing tables are not changed.`,
		Example: `  qiao undo-table --driver mysql --dsn 'app:secret@tcp(127.0.0.1:3306)/orders'
  qiao undo-table --driver pgx --dsn 'postgres://app:secret@127.0.0.1:5432/orders'
  qiao undo-table --driver sqlite --dsn /var/lib/orders/orders.db
  qiao undo-table --driver mysql --print     # print the SQL, for a migration tool`,
	})
}

func newFenceTableCommand() *cobra.Command {
	f := tableCommand{script: fence.DDL, create: fence.CreateTable, purpose: "fenced actions"}
	return f.setUp(&cobra.Command{
		Use:   "fence-table",
		Short: "Create the fence table for TCC (try, confirm, cancel) actions",
		Long: `fence-table creates the table tcc_fence_log, with Seata's schema, in a service's
database. Fenced TCC actions and fenced calls with a compensation use the table to run
each phase at most once, and in the right order. An existing table is not changed.`,
		Example: `  qiao fence-table --driver mysql --dsn 'app:secret@tcp(127.0.0.1:3306)/accounts'
  qiao fence-table --driver pgx --print      # print the SQL, for a migration tool`,
	})
}

func newOutboxTableCommand() *cobra.Command {
	f := tableCommand{script: outbox.DDL, create: outbox.CreateTables, purpose: "an outbox"}
	var delayed bool
	cmd := f.setUp(&cobra.Command{
		Use:   "outbox-table",
		Short: "Create the outbox tables, for sending messages after a commit",
		Long: `outbox-table creates the tables qiao_outbox and qiao_outbox_relay in a service's
database. The outbox keeps the service's messages there, and sends them after their
transaction has committed. Existing tables are not changed. The service also needs the
undo table; see qiao undo-table.`,
		Example: `  qiao outbox-table --driver mysql --dsn 'app:secret@tcp(127.0.0.1:3306)/orders'
  qiao outbox-table --driver pgx --print     # print the SQL, for a migration tool`,
		PreRun: func(*cobra.Command, []string) {
			if delayed {
				f.script = outbox.DelayedDDL
				f.create = outbox.CreateDelayedTables
			}
		},
	})
	cmd.Flags().BoolVar(&delayed, "delayed", false, "also create qiao_outbox_delayed, for messages with a due time")
	return cmd
}

func newInboxTableCommand() *cobra.Command {
	f := tableCommand{script: outbox.InboxDDL, create: outbox.CreateInboxTable, purpose: "an inbox"}
	return f.setUp(&cobra.Command{
		Use:   "inbox-table",
		Short: "Create the inbox table, for applying each received message once",
		Long: `inbox-table creates the table qiao_inbox in the database of a service that consumes
messages. outbox.Inbox uses the table to apply each message only once. An existing
table is not changed.`,
		Example: `  qiao inbox-table --driver mysql --dsn 'app:secret@tcp(127.0.0.1:3306)/points'
  qiao inbox-table --driver pgx --print      # print the SQL, for a migration tool`,
	})
}

// setUp adds the shared flags and the run function to cmd, which already has its name and help text.
func (f *tableCommand) setUp(cmd *cobra.Command) *cobra.Command {
	cmd.Args = noArguments
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return f.run(cmd.Context(), cmd.OutOrStdout()) }
	flags := cmd.Flags()
	flags.StringVar(&f.driver, "driver", "", driverUsage)
	flags.StringVar(&f.dsn, "dsn", "", "the `database`: user:password@tcp(host:port)/name, postgres://user:password@host:port/name, or a file")
	flags.BoolVar(&f.printOnly, "print", false, "print the statements and change nothing")
	flags.BoolVar(&f.asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

func (f *tableCommand) run(ctx context.Context, out io.Writer) error {
	f.driver = cmp.Or(f.driver, defaultDriver(f.dsn))
	if err := checkDatabase(f.driver, f.dsn); err != nil {
		return err
	}
	if f.printOnly {
		script, err := f.script(f.driver)
		if err != nil {
			return err
		}
		_, err = io.WriteString(out, script)
		return err
	}

	if f.dsn == "" {
		return usageError{errors.New("--dsn is missing: say which database, or use --print")}
	}
	if err := checkSQLiteFileExists(f.driver, f.dsn); err != nil {
		return err
	}
	db, err := sql.Open(f.driver, f.dsn)
	if err != nil {
		return fmt.Errorf("--dsn: %w", err)
	}
	err = errors.Join(f.create(ctx, db, f.driver), db.Close())
	switch {
	case errors.As(err, new(*net.OpError)):
		return fmt.Errorf("--dsn: no database server answers there: %w", err)
	case errors.Is(err, datasource.ErrNoUndoTable), errors.Is(err, ddl.ErrIncomplete): // these errors already include advice
		return err
	case err != nil:
		return fmt.Errorf("%w; does the database exist, and may this user create tables in it?", err)
	}
	if f.asJSON {
		return json.NewEncoder(out).Encode(map[string]any{"ready": true, "driver": f.driver})
	}
	_, err = fmt.Fprintln(out, "the database is ready for "+f.purpose)
	return err
}

const driverUsage = "mysql (MariaDB too), pgx (PostgreSQL) or sqlite (default: pgx for a PostgreSQL DSN, otherwise mysql)"

// defaultDriver returns the driver to use when --driver is omitted: pgx for a PostgreSQL DSN, and otherwise mysql. It
// never chooses SQLite, because a file name can also be a valid MySQL DSN.
func defaultDriver(dsn string) string {
	if guessDriver(dsn) == "pgx" && !strings.Contains(dsn, "tcp(") {
		return "pgx"
	}
	return "mysql"
}

// checkDatabase returns a usage error if the driver is unknown, or if the DSN is clearly not meant for it. See also
// checkSQLiteFileExists.
func checkDatabase(driver, dsn string) error {
	scheme, _, isURL := strings.Cut(dsn, "://")
	switch {
	case driver != "mysql" && driver != "sqlite" && driver != "pgx":
		return usageError{fmt.Errorf("--driver %q: want mysql (MariaDB too), pgx (PostgreSQL) or sqlite", driver)}
	case driver == "mysql" && isURL && strings.HasPrefix(scheme, "postgres"):
		return usageError{errors.New("--dsn is for PostgreSQL: add --driver pgx")}
	case driver == "mysql" && isURL:
		return usageError{errors.New("--dsn: MySQL's Go driver takes no URL: want user:password@tcp(host:port)/name")}
	}
	return nil
}

// checkSQLiteFileExists returns an error if dsn names a SQLite file that does not exist. Without this check, a mistyped file
// name would create a new, empty database.
func checkSQLiteFileExists(driver, dsn string) error {
	if driver != "sqlite" {
		return nil
	}
	file, _, _ := strings.Cut(strings.TrimPrefix(dsn, "file:"), "?")
	if _, err := os.Stat(file); err != nil {
		return fmt.Errorf("--dsn: %w; name a database that exists: create it first, or have the service create it", err)
	}
	return nil
}
