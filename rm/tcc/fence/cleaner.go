package fence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
)

// This file deletes old records from the fence table. The table has one record for
// each branch, which lets the fence recognize repeated and late calls. A try records
// the status tried, and a confirm or cancel changes it to committed or rolledBack. A
// cancel without a try records suspended.
//
// Saga steps and compensable calls (calls that take effect at once, and are undone
// only by a rollback) have no confirm. Their records stay at tried after a success,
// so they need separate functions.

// cleanBatchSize is the number of records that one statement deletes.
const cleanBatchSize = 200

// Clean deletes the records of finished branches that have not changed for the duration keep, and returns the number
// deleted.
//
// A record must exist for as long as a repeated or delayed call for its branch can arrive, so keep should be at least
// several hours. If Java participants share the table, keep should be more than a day, because Java writes local times
// and this package writes UTC.
func (f *Fence) Clean(ctx context.Context, keep time.Duration) (deleted int64, err error) {
	return f.deleteOlder(ctx, keep, "status IN (?, ?, ?)", committed, rolledBack, suspended)
}

// CleanSteps deletes the records of saga steps that ran more than keep ago and were never compensated, and returns how
// many. ([Fence.Clean] deletes the records of compensated steps.)
//
// Once a record is deleted, [Fence.Compensate] does nothing for that step and reports success, and a repeated
// [Fence.Step] acts again. So keep must be longer than the time in which any saga may still be retried or compensated.
func (f *Fence) CleanSteps(ctx context.Context, keep time.Duration) (deleted int64, err error) {
	if keep <= 0 {
		return 0, fmt.Errorf("clean fence table %s of steps: keep is %v; pass the longest time after which a saga may be compensated", f.table, keep)
	}
	return f.deleteOlder(ctx, keep, "status = ? AND xid LIKE ?", tried, stepPrefix+"%")
}

// deleteOlder deletes, in batches, the records that match condition and have not changed for keep.
func (f *Fence) deleteOlder(ctx context.Context, keep time.Duration, condition string, args ...any) (deleted int64, err error) {
	cutoff := time.Now().Add(-keep).UTC().Format(timeFormat)
	condition = "gmt_modified < @ AND " + condition // "@" is the placeholder of a timestamp; see rebind
	args = append([]any{cutoff}, args...)
	for {
		n, err := f.deleteBatch(ctx, condition, args)
		deleted += n
		if err != nil {
			return deleted, fmt.Errorf("clean fence table %s: %w", f.table, withMissingTableAdvice(err))
		}
		if n < cleanBatchSize {
			return deleted, nil
		}
	}
}

// deleteBatch deletes one batch of the records that match condition.
func (f *Fence) deleteBatch(ctx context.Context, condition string, args []any) (int64, error) {
	keys, err := f.selectKeys(ctx, condition, args)
	if err != nil {
		return 0, err
	}
	if len(keys) == 0 {
		return 0, nil
	}
	records := len(keys) / 2 // a primary key has two values
	where := ownsql.Repeat("(xid = ? AND branch_id = ?)", " OR ", records)
	query := f.rebind("DELETE FROM " + f.table + f.whereOnAllShards(where))
	result, err := f.pool.ExecContext(withoutGlobalTx(ctx), query, keys...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// selectKeys returns the primary keys of one batch of records that match condition: xid, branch id, xid, …
func (f *Fence) selectKeys(ctx context.Context, condition string, args []any) (keys []any, err error) {
	query := f.rebind("SELECT xid, branch_id FROM " + f.table + f.whereOnAllShards(condition) + " LIMIT ?")
	err = f.pool.ForEachRow(withoutGlobalTx(ctx), query, append(args, cleanBatchSize), func(rows *sql.Rows) error {
		var globalXID string
		var id int64
		err := rows.Scan(&globalXID, &id)
		keys = append(keys, globalXID, id)
		return err
	})
	return keys, err
}

// CleanCalls deletes the records of compensable calls (see GuardCall) that were never compensated because their
// transactions committed. It returns the number deleted.
//
// A record must not be deleted while its call may still need compensation, and a compensable call is not notified of a
// commit. So for each transaction whose records have not changed for the duration keep, CleanCalls first calls ended to
// check that the transaction is over. Pass tm.Manager.Ended as that function.
func (f *Fence) CleanCalls(ctx context.Context, keep time.Duration, ended func(ctx context.Context, xid string) (bool, error)) (deleted int64, err error) {
	names := f.calls.all()
	if len(names) == 0 {
		return 0, nil
	}
	cutoff := time.Now().Add(-keep).UTC().Format(timeFormat)
	lastXID := "" // the next page starts after this XID
	for {
		xids, err := f.listUncompensatedXIDs(ctx, cutoff, lastXID, names)
		if err != nil {
			return deleted, fmt.Errorf("clean fence table %s of calls: %w", f.table, withMissingTableAdvice(err))
		}
		for _, globalXID := range xids {
			n, err := f.cleanCallsOf(ctx, globalXID, cutoff, names, ended)
			deleted += n
			if err != nil {
				return deleted, fmt.Errorf("clean fence table %s of calls of %s: %w", f.table, globalXID, err)
			}
			lastXID = globalXID
		}
		if len(xids) < cleanBatchSize {
			break
		}
	}
	return deleted, nil
}

// uncompensatedCallsCondition returns the SQL condition for old, uncompensated records of the named compensable calls. Its arguments are
// the status, the cutoff time and the names.
func uncompensatedCallsCondition(names []any) string {
	return "status = ? AND gmt_modified < @ AND action_name IN (" + ownsql.Repeat("?", ", ", len(names)) + ")"
}

// listUncompensatedXIDs returns the next page of XIDs that have records matching uncompensatedCallsCondition, in
// ascending order and starting after lastXID.
func (f *Fence) listUncompensatedXIDs(ctx context.Context, cutoff, lastXID string, names []any) (xids []string, err error) {
	args := append([]any{lastXID, tried, cutoff}, names...)
	where := f.whereOnAllShards("xid > ? AND " + uncompensatedCallsCondition(names))
	query := f.rebind("SELECT DISTINCT xid FROM " + f.table + where + " ORDER BY xid LIMIT ?")
	err = f.pool.ForEachRow(withoutGlobalTx(ctx), query, append(args, cleanBatchSize), func(rows *sql.Rows) error {
		var globalXID string
		err := rows.Scan(&globalXID)
		xids = append(xids, globalXID)
		return err
	})
	return xids, err
}

// cleanCallsOf deletes the old records of compensable calls in the transaction globalXID, if ended reports that the
// transaction is over.
func (f *Fence) cleanCallsOf(ctx context.Context, globalXID, cutoff string, names []any, ended func(context.Context, string) (bool, error)) (int64, error) {
	over, err := ended(ctx, globalXID)
	if err != nil {
		return 0, err
	}
	if !over {
		return 0, nil
	}
	query := f.rebind("DELETE FROM " + f.table + f.whereOnAllShards("xid = ? AND "+uncompensatedCallsCondition(names)))
	args := append([]any{globalXID, tried, cutoff}, names...)
	result, err := f.pool.ExecContext(withoutGlobalTx(ctx), query, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// CleanerConfig configures how often a Cleaner runs and which records it deletes.
type CleanerConfig struct {
	// Every is the time between two cleanings. Zero means an hour.
	Every time.Duration
	// Keep is passed to Fence.Clean. Zero means two days.
	Keep time.Duration
	// Ended, if not nil, makes the Cleaner also delete the records of compensable calls whose transactions have
	// committed. Set it to tm.Manager.Ended. Without it, those records are never deleted. See Fence.CleanCalls.
	Ended func(ctx context.Context, xid string) (bool, error)
	// KeepSteps is how long the record of a saga step that was never compensated is kept. Zero means for ever, because
	// a compensation that arrives after the deletion does nothing. See Fence.CleanSteps before you set it.
	KeepSteps time.Duration
	// Logger logs failures. Nil means slog.Default.
	Logger *slog.Logger
}

// Cleaner cleans a fence table periodically.
type Cleaner struct {
	stop    context.CancelFunc
	stopped sync.WaitGroup
}

// StartCleaner starts a goroutine that deletes old records from f's table until Close is called. One Cleaner for each
// database is enough, but it is safe to run several.
func StartCleaner(f *Fence, cfg CleanerConfig) *Cleaner {
	if cfg.Every <= 0 {
		cfg.Every = time.Hour
	}
	if cfg.Keep <= 0 {
		cfg.Keep = 48 * time.Hour
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	ctx, stop := context.WithCancel(context.Background())
	c := &Cleaner{stop: stop}
	c.stopped.Go(func() { cleanPeriodically(ctx, f, cfg) })
	return c
}

func cleanPeriodically(ctx context.Context, f *Fence, cfg CleanerConfig) {
	ticker := time.NewTicker(cfg.Every)
	defer ticker.Stop()
	for {
		_, err := f.Clean(ctx, cfg.Keep)
		if cfg.Ended != nil {
			_, callsErr := f.CleanCalls(ctx, cfg.Keep, cfg.Ended)
			err = errors.Join(err, callsErr)
		}
		if cfg.KeepSteps > 0 {
			_, stepsErr := f.CleanSteps(ctx, cfg.KeepSteps)
			err = errors.Join(err, stepsErr)
		}
		if err != nil && ctx.Err() == nil {
			cfg.Logger.Warn("fence records not cleaned; trying again later", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// Close stops the Cleaner and waits for its goroutine to exit.
func (c *Cleaner) Close() {
	c.stop()
	c.stopped.Wait()
}
