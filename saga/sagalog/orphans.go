package sagalog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/saga/machine"
)

// A running saga normally has an owner row. This file handles the two exceptions:
//   - A state machine that a Java engine runs has no owner row, because Java engines do not know that table.
//   - An orphan is a saga whose owner row was deleted by mistake, which Qiao releases up to 0.5.0 could do.
//
// To adopt a saga is to become its owner, and to disown it is to delete the owner
// row. An engine that continues a saga first restarts it, which changes the saga's
// column gmt_updated and so makes the previous engine's writes fail. Java can run
// state machines, but not "sagas in code", which are Go functions.

// adoptedSet holds the ids of the sagas that this node has taken from other nodes and has not yet restarted. These
// sagas still have the gmt_updated of their previous owner. Without this set, disown could mistake them for sagas that
// a Java engine has restarted.
type adoptedSet struct {
	// changeLock is held from the start of an adoption or a disowning until its commit.
	changeLock contextMutex

	mu  sync.Mutex
	ids map[string]bool
}

func (a *adoptedSet) add(ids []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ids == nil {
		a.ids = map[string]bool{}
	}
	for _, id := range ids {
		a.ids[id] = true
	}
}

func (a *adoptedSet) remove(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.ids, id)
}

func (a *adoptedSet) has(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.ids[id]
}

func (a *adoptedSet) list() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.ids))
}

// lockAdopted acquires adopted.changeLock, and makes sure that no earlier write with
// an unknown outcome can still commit. After it returns nil, no write of an earlier
// holder of the lock can take effect.
func (s *SQL) lockAdopted(ctx context.Context) error {
	if err := s.adopted.changeLock.acquire(ctx); err != nil {
		return err
	}
	if err := s.settleUnknownWrites(ctx); err != nil {
		s.adopted.changeLock.release()
		return err
	}
	return nil
}

// forgetLostAdoptions removes from the adopted set all sagas that this node does not own, for example because another node
// claimed them first.
func (s *SQL) forgetLostAdoptions(ctx context.Context) error {
	if err := s.lockAdopted(ctx); err != nil {
		return err
	}
	defer s.adopted.changeLock.release()
	for ids := range slices.Chunk(s.adopted.list(), purgeChunkSize) {
		in, args := ownsql.InList(ids)
		query := "SELECT machine_inst_id FROM qiao_saga_owner WHERE machine_inst_id IN " + in + " AND node = ?"
		owned, err := s.queryStrings(ctx, query, append(args, s.cfg.Node)...)
		if err != nil {
			return fmt.Errorf("saga log: read the owners of adopted sagas: %w", err)
		}
		for _, id := range ids {
			if !slices.Contains(owned, id) {
				s.adopted.remove(id)
			}
		}
	}
	return nil
}

// disown deletes this node's owner row for a state machine that a Java engine has
// taken over. Otherwise this node would resume the saga at its next start, while
// Java is running it. Write calls disown after batch b was refused with ErrTaken. A
// Go engine would have replaced the owner row, so a row that still names this node
// points to Java. After any error, the row is kept.
//
// If the instance's gmt_updated is older than the time in the batch, no engine has taken it over. Instead, the database
// has lost its most recent writes, and the owner row is kept.
func (s *SQL) disown(ctx context.Context, b *machine.Batch) {
	id := b.Instance().ID
	expectedUpdated := b.Instance().Updated
	if b.Restart != nil {
		expectedUpdated = b.Before
	}
	var updated time.Time
	query := "SELECT i.gmt_updated FROM qiao_saga_owner o" + s.joinInstances() +
		" WHERE o.machine_inst_id = ? AND o.node = ? AND NOT " + s.isCode()
	err := s.forEachRow(ctx, query, []any{id, s.cfg.Node}, func(r *record) error {
		updated = r.time("gmt_updated")
		return nil
	})
	if err != nil {
		return
	}
	if !updated.After(expectedUpdated) {
		return
	}

	if err := s.lockAdopted(ctx); err != nil {
		return
	}
	defer s.adopted.changeLock.release()
	if s.adopted.has(id) {
		return
	}
	l := &requestBuilder{store: s}
	l.add(disown, id, s.cfg.Node)
	_ = s.submit(ctx, l.request) // If this fails, the owner row stays, so the saga is not lost.
}

// isCode returns an SQL condition that is true if the instance with alias i is a saga in code.
func (s *SQL) isCode() string {
	return "EXISTS (SELECT 1 FROM {p}state_machine_def d WHERE " + s.equal("d.id", "i.machine_id") + " AND d.type = '" + Code + "')"
}

// javaTimeout is the default timeout of Seata's Java engine. A state machine without an owner that was updated more
// recently than this may still be running in a Java engine.
const javaTimeout = 30 * time.Minute

// orphan is a running saga that has no owner row, and that no Java engine can be running.
type orphan struct {
	*machine.Instance
	// inCode is true for a saga in code, and false for a state machine.
	inCode bool
}

// generatedID matches the ids that NewID generates.
var generatedID = regexp.MustCompile(`^[0-9a-f]{26}$`)

// adoptable reports whether a Go engine should resume the orphan. That is the case for a saga in code, and for a state
// machine whose id came from NewID. A state machine with another kind of id may have been started by Java. If it uses a
// coordinator, the coordinator rolls it back after its timeout.
func (o orphan) adoptable() bool { return o.inCode || generatedID.MatchString(o.ID) }

// readOrphans lists the orphans among the instances that match an SQL condition.
func (s *SQL) readOrphans(ctx context.Context, condition string, args []any) (all []orphan, err error) {
	query := "SELECT i.id, i.machine_id, i.business_key, i.gmt_updated, " + s.isCode() + " AS in_code FROM {p}state_machine_inst i WHERE " + condition +
		" AND i.is_running = ? AND i.parent_id IS NULL AND NOT EXISTS (SELECT 1 FROM qiao_saga_owner o WHERE " + s.equal("o.machine_inst_id", "i.id") + ")"
	err = s.forEachRow(ctx, query, append(args, true), func(r *record) error {
		o := orphan{r.instance(), r.flag("in_code")}
		if o.inCode || time.Since(o.Updated) > javaTimeout {
			all = append(all, o)
		}
		return nil
	})
	return all, err
}

// orphanSearch holds the result and the schedule of the scan for orphans. No index helps to find running instances, so
// the scan reads the whole table. It therefore runs in the background, and a slow scan is repeated less often than a
// fast one.
type orphanSearch struct {
	// report is the callback that was passed to OnOrphan.
	report atomic.Pointer[func(*machine.Instance)]

	mu sync.Mutex
	// ids lists the orphans that the last successful scan found.
	ids []string
	// err is the error of the last scan. It is cleared once findOrphans has returned it.
	err error
	// nextScan is the earliest time for the next scan.
	nextScan time.Time
	// scanDone is closed when the current scan ends. It is nil between scans.
	scanDone chan struct{}
}

const (
	// orphanScanWait is how long findOrphans waits for a new scan before it uses the result of the previous scan.
	orphanScanWait = time.Second
	// The pause after a scan is scanPauseFactor times the scan's duration, but at least minScanPause and at most maxScanPause.
	scanPauseFactor = 1000
	minScanPause    = 10 * time.Second
	maxScanPause    = 6 * time.Hour
	// failedScanPause is the longest pause after a scan that has failed.
	failedScanPause = 5 * time.Minute
)

// findOrphans starts a scan if one is due, and returns the orphans of the latest scan that still have no owner.
func (s *SQL) findOrphans(ctx context.Context) (all []orphan, err error) {
	if s.closed == nil { // The store is read-only, so the caller is a tool, which can wait for the full scan.
		return s.readOrphans(ctx, "1 = 1", nil)
	}
	if scanDone := s.startScan(ctx); scanDone != nil {
		select {
		case <-scanDone:
		case <-time.After(orphanScanWait):
		case <-ctx.Done():
		}
	}
	s.orphans.mu.Lock()
	ids := s.orphans.ids
	err = s.orphans.err
	s.orphans.err = nil
	s.orphans.mu.Unlock()
	if err != nil {
		return nil, err
	}
	for chunk := range slices.Chunk(ids, purgeChunkSize) {
		in, args := ownsql.InList(chunk)
		found, err := s.readOrphans(ctx, "i.id IN "+in, args)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}

// startScan starts a background scan if one is due, and returns a channel that is closed when the scan ends. It returns
// nil if it starts no scan.
func (s *SQL) startScan(ctx context.Context) <-chan struct{} {
	search := &s.orphans
	search.mu.Lock()
	defer search.mu.Unlock()
	if search.scanDone != nil || time.Now().Before(search.nextScan) || s.isClosed() {
		return nil
	}
	search.scanDone = make(chan struct{})
	go func() {
		ctx, cancel := s.whileOpen(context.WithoutCancel(ctx))
		defer cancel()
		began := time.Now()
		found, err := s.readOrphans(ctx, "1 = 1", nil)
		pause := min(max(scanPauseFactor*time.Since(began), minScanPause), maxScanPause)
		search.mu.Lock()
		defer search.mu.Unlock()
		close(search.scanDone)
		search.scanDone = nil
		search.err = err
		if err != nil {
			search.nextScan = time.Now().Add(min(pause, failedScanPause))
			return
		}
		search.nextScan = time.Now().Add(pause)
		search.ids = nil
		for _, orphan := range found {
			search.ids = append(search.ids, orphan.ID)
		}
	}()
	return search.scanDone
}

// OnOrphan implements Owner.
func (s *SQL) OnOrphan(f func(i *machine.Instance)) { s.orphans.report.Store(&f) }

// claimOrphans makes this node the owner of the orphans that it can run, and returns their ids. After an error, it
// still returns the ids claimed so far.
func (s *SQL) claimOrphans(ctx context.Context) (ids []string, err error) {
	orphans, err := s.findOrphans(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrOrphanScan, err)
	}
	for _, o := range orphans {
		if !o.adoptable() || !s.canRunDefinition(ctx, o.MachineID) {
			continue
		}
		err := s.claimOrphan(ctx, o.Instance)
		if errors.Is(err, ErrTaken) || errors.Is(err, ErrExists) { // another node was faster
			continue
		}
		if err != nil {
			return ids, err
		}
		if report := s.orphans.report.Load(); report != nil {
			(*report)(o.Instance)
		}
		ids = append(ids, o.ID)
	}
	return ids, nil
}

func (s *SQL) claimOrphan(ctx context.Context, i *machine.Instance) error {
	if err := s.lockAdopted(ctx); err != nil {
		return err
	}
	defer s.adopted.changeLock.release()
	s.adopted.add([]string{i.ID})
	l := &requestBuilder{store: s}
	l.requireUnchanged(i, i.Updated)
	l.require(instanceRunning, i.ID, true /* is_running */)
	// The node that lost the owner row may still be running the saga. Changing gmt_updated makes its further writes
	// fail.
	l.add(fenceInstance, s.formatTime(i.Updated.Add(time.Millisecond)), i.ID)
	l.add(insertOwner, i.ID, s.cfg.Node)
	return s.submit(ctx, l.request)
}
