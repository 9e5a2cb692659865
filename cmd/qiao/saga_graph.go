package main

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/saga/graph"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
	"github.com/qiao-tx/qiao/script/ddl"
)

const defaultSagaTablePrefix = "seata_"

// sagaDatabase holds the flags that identify the database with a saga log.
type sagaDatabase struct{ driver, dsn, tablePrefix string }

func (d *sagaDatabase) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&d.driver, "driver", "", driverUsage)
	cmd.PreRun = func(*cobra.Command, []string) { d.driver = cmp.Or(d.driver, defaultDriver(d.dsn)) }
	cmd.Flags().StringVar(&d.dsn, "dsn", "", "the `database` with the log: user:password@tcp(host:port)/name, postgres://…, or a file")
	cmd.Flags().StringVar(&d.tablePrefix, "table-prefix", defaultSagaTablePrefix, "prefix of the tables' names")
}

func (d *sagaDatabase) open() (*sql.DB, error) {
	if err := checkDatabase(d.driver, d.dsn); err != nil {
		return nil, err
	}
	dsn := d.dsn
	if d.driver == "sqlite" {
		dsn = "file:" + dsn + "?_pragma=journal_mode(WAL)&_pragma=busy_timeout(10000)&_pragma=synchronous(FULL)"
	}
	db, err := sql.Open(d.driver, dsn)
	if err != nil {
		return nil, usageError{fmt.Errorf("--dsn: %w", err)}
	}
	return db, nil
}

func newSagaGraphCommand() *cobra.Command {
	var outFile, instance string
	var db sagaDatabase
	cmd := &cobra.Command{
		Use:   "graph [FILE]",
		Short: "Draw a state machine, or the progress of one saga, as SVG",
		Long: `graph draws a state machine as SVG. With --instance and --dsn, it draws one saga from
the saga log, and colours each state by its status:

  green   SU  succeeded
  red     FA  failed
  orange  UN  outcome unknown
  blue    RU  running
  grey    SK  skipped`,
		Example: `  qiao saga graph order.json -o order.svg
  qiao saga graph --instance 127.0.0.1:8091:42 --driver sqlite --dsn saga.db -o 42.svg`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var svg []byte
			switch {
			case instance != "" && len(args) == 0:
				if db.dsn == "" {
					return usageError{errors.New("--instance needs the database with the log: give --driver and --dsn")}
				}
				var err error
				svg, err = drawInstance(cmd.Context(), &db, instance)
				if err != nil {
					return err
				}
			case instance == "" && len(args) == 1:
				m, err := readMachine(args[0], cmd.InOrStdin())
				if err != nil {
					return fmt.Errorf("%s: %w", args[0], err)
				}
				svg = graph.SVG(m, graph.Progress{})
			default:
				return usageError{errors.New("want one FILE, or --instance with a database")}
			}
			if outFile == "" || outFile == "-" {
				_, err := bytes.NewReader(svg).WriteTo(cmd.OutOrStdout())
				return err
			}
			return os.WriteFile(outFile, svg, 0o644)
		},
	}
	cmd.Flags().StringVarP(&outFile, "output", "o", "", "the `file` to write; default is standard output")
	cmd.Flags().StringVar(&instance, "instance", "", "the `id` of an instance")
	db.addFlags(cmd)
	return cmd
}

// drawInstance reads the saga with the given ID from the log, and draws its state machine and progress as SVG.
func drawInstance(ctx context.Context, d *sagaDatabase, id string) (svg []byte, err error) {
	if err := checkSQLiteFileExists(d.driver, d.dsn); err != nil {
		return nil, err
	}
	db, err := d.open()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	log, definition, err := sagalog.Read(ctx, sagalog.Config{DB: db, TablePrefix: d.tablePrefix}, id)
	if err != nil {
		return nil, err
	}

	if definition.Type == sagalog.Code {
		return nil, fmt.Errorf("saga %s of %s is one in code: only state machines have a picture", id, definition.Name)
	}
	m, err := statelang.ParseStored(definition.Content)
	if err != nil {
		return nil, err
	}
	program, err := machine.Compile(m)
	if err != nil {
		return nil, err
	}
	settings := machine.Settings{NewID: func(string) string { return sagalog.NewID(time.Now()) }}
	execution, err := machine.Reload(program, settings, log)
	if err != nil {
		return nil, err
	}
	return graph.SVG(m, graphProgress(execution.Instance, execution.Rows)), nil
}

func graphProgress(i *machine.Instance, rows []*machine.Row) graph.Progress {
	return graph.Progress{ID: i.ID, Status: i.Status, Compensation: i.Compensation, Rows: rows}
}

func newSagaTablesCommand() *cobra.Command {
	var db sagaDatabase
	var printOnly, asJSON bool
	cmd := &cobra.Command{
		Use:   "tables",
		Short: "Create the tables of the saga log",
		Long: `tables creates the tables of the saga log in a service's database: Seata's three tables,
and two that Qiao adds. Existing tables are not changed.`,
		Example: `  qiao saga tables --driver mysql --dsn 'app:secret@tcp(127.0.0.1:3306)/orders'
  qiao saga tables --driver pgx --print     # print the SQL, for a migration tool`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkDatabase(db.driver, db.dsn); err != nil {
				return err
			}
			prefix := cmp.Or(db.tablePrefix, defaultSagaTablePrefix)
			if !plainTablePrefix.MatchString(prefix) {
				return usageError{fmt.Errorf("--table-prefix %q: want up to 34 letters, digits and _, not starting with a digit", prefix)}
			}
			script, err := sagaTablesScript(db.driver, prefix)
			if err != nil {
				return err
			}
			if printOnly {
				_, err = fmt.Fprint(cmd.OutOrStdout(), script)
				return err
			}
			if db.dsn == "" {
				return usageError{errors.New("--dsn is missing: it names the database")}
			}
			conn, err := db.open()
			if err != nil {
				return err
			}
			if prefix == defaultSagaTablePrefix {
				err = sagalog.CreateTables(cmd.Context(), conn)
			} else {
				err = ddl.Create(cmd.Context(), conn, script)
			}
			err = errors.Join(err, conn.Close())
			if err != nil {
				return err
			}
			if asJSON {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(map[string]any{"ready": true, "driver": db.driver})
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), "the database is ready for sagas")
			return err
		},
	}
	db.addFlags(cmd)
	cmd.Flags().BoolVar(&printOnly, "print", false, "print the statements and change nothing")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

// plainTablePrefix matches the prefixes that need no quoting, and keep the longest index name within PostgreSQL's 63 bytes.
var plainTablePrefix = regexp.MustCompile(`^[A-Za-z_]\w{0,33}$`)

// sagaTablesScript returns the SQL script that creates the saga log, with prefix in the names of Seata's tables.
func sagaTablesScript(driver, prefix string) (string, error) {
	dialectByDriver := map[string]string{"mysql": "mysql", "pgx": "postgresql", "sqlite": "sqlite"}
	script, err := sagalog.DDL(dialectByDriver[driver])
	if err != nil || prefix == defaultSagaTablePrefix {
		return script, err
	}
	// Rename the unique constraint too, because PostgreSQL allows its name only once in a schema.
	const constraint = "unikey_buz_tenant"
	return strings.NewReplacer(defaultSagaTablePrefix, prefix, constraint, prefix+constraint).Replace(script), nil
}
