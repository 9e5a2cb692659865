package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/dbcheck"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/doctor"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/repairsql"
)

// undoFlags holds the flags of "qiao tx sql --dsn", which generates a script to undo lost transactions. A transaction
// is lost if a service's database still has its undo records, but the coordinator no longer knows the transaction or
// the branch, for example because the coordinator's store has lost writes.
type undoFlags struct {
	driver, dsn, javaZone string
	keepColumns           []string
}

func (u *undoFlags) addTo(flags *pflag.FlagSet) {
	flags.StringVar(&u.dsn, "dsn", "", "undo the lost transactions of this `database`; give the DSN that its service uses")
	flags.StringVar(&u.driver, "driver", "", "the driver for --dsn: "+driverUsage)
	flags.StringArrayVar(&u.keepColumns, "keep", nil, "with --dsn, a `column`, such as a note, that keeps its present value although later traffic has changed it; may be repeated")
	flags.StringVar(&u.javaZone, "java-zone", "UTC", "with --dsn, the time `zone` of the database's Java services and of Config.JavaZone, in which undo records have their dates")
}

// config validates the flags, and returns the configuration of a data source that is used only to read undo records.
func (u *undoFlags) config(flags *pflag.FlagSet) (cfg datasource.Config, err error) {
	serverFilters := newFilterFlagSet(new(operator.Filter))
	flags.Visit(func(f *pflag.Flag) {
		isServerFilter := f.Name != "xid" && serverFilters.Lookup(f.Name) != nil
		if f.Name == "audit" || isServerFilter {
			err = usageError{fmt.Errorf("--%s is for the transactions that the server knows: with --dsn, choose by --xid", f.Name)}
		}
	})
	if err != nil {
		return cfg, err
	}

	u.driver = cmp.Or(u.driver, defaultDriver(u.dsn))
	if err := checkDatabase(u.driver, u.dsn); err != nil {
		return cfg, err
	}
	if err := checkSQLiteFileExists(u.driver, u.dsn); err != nil {
		return cfg, err
	}

	cfg = datasource.Config{Driver: u.driver, DSN: u.dsn, Log: slog.New(slog.DiscardHandler)}
	cfg.JavaZone, err = time.LoadLocation(u.javaZone)
	if err != nil {
		return cfg, usageError{fmt.Errorf("--java-zone: want a name such as Asia/Shanghai: %w", err)}
	}
	cfg.Dialect, err = datasource.DialectOf(u.driver)
	return cfg, err
}

// resourceCatcher is a stub coordinator that captures the *at.Resource that datasource.Open registers. The resource is
// needed to decode undo records. The embedded Coordinator is nil, so no other method may be called.
type resourceCatcher struct {
	rm.Coordinator
	resource *at.Resource
}

func (c *resourceCatcher) RegisterResource(_ context.Context, r rm.Resource) error {
	c.resource = r.(*at.Resource)
	return nil
}

// undoScript generates the SQL that undoes the lost transactions whose XIDs begin with prefix.
func (u *undoFlags) undoScript(ctx context.Context, server *operator.Client, cfg datasource.Config, prefix string,
	options operator.RepairOptions, progress io.Writer,
) (operator.Repair, error) {
	var catcher resourceCatcher
	db, err := datasource.Open(ctx, &catcher, cfg)
	if err != nil {
		return operator.Repair{}, fmt.Errorf("--dsn: %w", err)
	}
	defer func() { _ = db.Close() }()
	recordsByTransaction, err := dbcheck.LostRecords(ctx, db, cfg.Dialect, dbcheck.Search{
		Prefix: prefix, Status: doctor.StatusAt(server), Progress: newProgressPrinter(progress, undoProgressLabel),
	})
	if err != nil {
		return operator.Repair{}, err
	}

	var transactions []repairsql.Lost
	printProgress := newProgressPrinter(progress, "reading the undo records of transactions")
	for i, records := range recordsByTransaction {
		printProgress(i, len(recordsByTransaction))
		transactions = append(transactions, readLostTransaction(ctx, catcher.resource, records))
		if ctx.Err() != nil {
			return operator.Repair{}, context.Cause(ctx)
		}
	}

	// Drop the transactions whose records have all been deleted since they were listed.
	transactions = slices.DeleteFunc(transactions, func(t repairsql.Lost) bool { return len(t.Records) == 0 && t.Unreadable == "" })
	repair := repairsql.UndoScript(transactions, options, u.keepColumns...)
	repair.Resource = protocol.HideCredentials(catcher.resource.ID())
	return repair, nil
}

// readLostTransaction reads the undo records of one lost transaction. It skips records that have been deleted since they were
// listed.
func readLostTransaction(ctx context.Context, resource *at.Resource, records []dbcheck.Record) repairsql.Lost {
	first := records[0]
	t := repairsql.Lost{XID: first.XID, Comment: "written " + first.Written + ", " + undoRecordStatusText(first)}
	for _, r := range records {
		record, err := resource.DescribeUndo(ctx, r.XID, r.Branch)
		if err != nil {
			t.Unreadable = err.Error()
		} else if record != nil {
			t.Records = append(t.Records, *record)
		}
	}
	return t
}

// undoRecordStatusText describes the status of an undo record's transaction, as the coordinator reports it.
func undoRecordStatusText(r dbcheck.Record) string {
	if r.Status == dbcheck.Unknown {
		return "unknown to the coordinator"
	}
	return r.Status + " without this branch"
}

// explainUndo prints the operator's next steps after an undo script has been generated. It returns an error if there is
// no script, or if the script does not cover all lost transactions.
func explainUndo(out io.Writer, r *operator.Repair) error {
	if len(r.Undecided) > 0 {
		return usageError{fmt.Errorf("say how to undo the changes of %s:\n"+
			"  --amount COLUMN takes the difference back and keeps later changes, as for a stock or a balance\n"+
			"  --value COLUMN  writes the former value unless it has changed again, as for a status or a price",
			display.Escape(strings.Join(r.Undecided, ", ")))}
	}
	if r.Rows > 0 {
		fmt.Fprintf(out, "changes to undo: %d. Check that each transaction has not committed (\"Lost transactions\" in docs/operating.md), "+
			"and then run the script in %s\n", r.Rows, display.Escape(r.Resource))
	}
	switch {
	case len(r.Manual) > 0:
		return fmt.Errorf("transactions that have no safe SQL: %d, such as %s; the script's comments list their changes",
			len(r.Manual), display.Escape(r.Manual[0]))
	case r.SQL == "":
		return errors.New("no undo record of a lost transaction matches; an open transaction is ended by qiao tx rollback or qiao tx retry")
	}
	return nil
}
