package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// This file lets Qiao share its tables with Seata's Java coordinators.
//
// Java coordinators divide background work through the table distributed_lock, which has a row for each kind of work.
// About once a second, a coordinator writes its address and an expiry time into a row, does all work of that kind, and
// frees the row. While a Java coordinator is present, Qiao takes these rows too before it does such work.
//
// Qiao detects Java coordinators from the same rows. It leaves a mark in every free row, such as "qiao@1700000000", so
// any value that Qiao did not write is a trace of Java. The mark records when Java was last seen, so all Qiao nodes
// learn of a trace that one of them has found.

// work is a kind of background work, named by its key in distributed_lock (org.apache.seata.common.Constants).
type work string

const (
	timeOuts    work = "TxTimeoutCheck"
	committing  work = "RetryCommitting"
	rollingBack work = "RetryRollbacking"
	committed   work = "AsyncCommitting"
	// Java 2.2 and later use these two keys, instead of the two retry keys, for transactions that were decided by a
	// client's request and then abandoned.
	leftCommitting  work = "Committing"
	leftRollingBack work = "Rollbacking"
)

var works = []work{timeOuts, committing, rollingBack, committed, leftCommitting, leftRollingBack}

const (
	// markPrefix starts Qiao's value in a free row. It is followed by the time at which Java was last seen, in Unix
	// seconds. holdPrefix starts the value of a row that a Qiao node holds. It is followed by the node's worker id.
	markPrefix, holdPrefix = "qiao@", "qiao-"
	// javaMemory is how long a Java coordinator counts as present after its last trace.
	javaMemory = 15 * time.Second
	// holdTime is the time after which a taken row expires. It matches Java's server.distributedLockExpireTime.
	holdTime = 10 * time.Second
	// A node releases a row when it has not used it for idleTime, or has held it for maxHoldTime. It then leaves the
	// row alone for yieldTime, so that Java can take it.
	idleTime = 3 * time.Second
	longest  = 8 * time.Second
	restTime = 2500 * time.Millisecond
	// maxAhead is the number of seconds by which a trace may be ahead of the database's clock, because the clocks of
	// database servers differ. A trace that is further ahead dates from before the clock was set back, and is ignored.
	maxAhead = 5
	// These intervals control how often Due looks for strays, which are due transactions that other programs have left.
	// strayScanBesideJava applies while a Java coordinator is present. strayScanRecent applies for strayRecentPeriod
	// after startup or after Java's last trace. strayScanNormal applies otherwise.
	straysOften  = 500 * time.Millisecond
	straysNow    = 5 * time.Second
	straysSeldom = time.Minute
	straysAfter  = 3 * time.Minute
)

// javaTracker tracks whether Java coordinators use the same tables, and which rows of distributed_lock this node holds.
type java struct {
	n *node
	// memory and hold are javaMemory and holdTime, unless Config overrides them.
	memory, hold time.Duration

	mu sync.Mutex
	// lastSeen is the time of Java's latest trace, by this process's clock. lastSeenUnix is the same time by the
	// database's clock, in Unix seconds.
	seen  time.Time
	stamp int64
	taken map[work]*takenWork
	rests map[work]time.Time // when this node may take each kind of work again
	// started is when this node started. lastStrayScan is when it last looked for strays.
	started, strays time.Time
	// told is the set of branches without a transaction that have already been logged.
	told map[int64]struct{}
	// silent is true once a warning has been logged about a program that writes the tables without using
	// distributed_lock.
	silent bool
}

// takenWork records when this node took a row of distributed_lock, when its hold expires, and when it last used the
// row.
type takenWork struct{ since, until, used time.Time }

func newJava(n *node, cfg Config) *java {
	return &java{
		n:       n,
		memory:  cmp.Or(cfg.javaMemory, javaMemory),
		hold:    cmp.Or(cfg.holdTime, holdTime),
		started: time.Now(),
		taken:   make(map[work]*takenWork),
		rests:   make(map[work]time.Time),
		told:    make(map[int64]struct{}),
	}
}

// reported records a branch without a transaction, and reports whether it should be logged. It returns true only once
// for each branch, and for at most maxReaped branches.
func (j *java) reported(branch int64) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if _, told := j.told[branch]; told || len(j.told) == maxReaped {
		return false
	}
	j.told[branch] = struct{}{}
	return true
}

// present reports whether a Java coordinator has recently used the tables.
func (j *java) present() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return time.Since(j.seen) < j.memory
}

// orphanScanDue reports whether it is time to look for strays (see Store.listStrays). If so, it restarts the interval.
// javaPresent is the result of present.
func (j *java) orphanScanDue(java bool) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	wait := straysSeldom
	switch {
	case java:
		wait = straysOften
	case time.Since(j.started) < straysAfter || time.Since(j.seen) < straysAfter:
		wait = straysNow
	}
	if time.Since(j.strays) < wait {
		return false
	}
	j.strays = time.Now()
	return true
}

// workOf returns the kinds of work that a node must hold in order to process a due transaction with status s.
func workOf(s protocol.GlobalStatus) []work {
	switch {
	case s == protocol.StatusBegin:
		return []work{timeOuts, rollingBack} // the rollback follows the timeout immediately
	case s == protocol.StatusAsyncCommitting:
		return []work{committed}
	case s == protocol.StatusCommitting:
		return []work{committing, leftCommitting}
	case s == protocol.StatusRollbacking:
		return []work{rollingBack, leftRollingBack}
	case commits(s):
		return []work{committing}
	default:
		return []work{rollingBack}
	}
}

// mayDo tries to take the rows of distributed_lock that the due transactions need. It returns the transactions for
// which it got all rows.
func (j *java) mayDo(ctx context.Context, due []dueTransaction) ([]dueTransaction, error) {
	got := make(map[work]bool)
	var mine []dueTransaction
	for _, d := range due {
		all := true
		for _, w := range workOf(d.status) {
			may, asked := got[w]
			if !asked {
				var err error
				may, err = j.use(ctx, w)
				if err != nil {
					return nil, err
				}
				got[w] = may
			}
			all = all && may
		}
		if all {
			mine = append(mine, d)
		}
	}
	return mine, nil
}

// use reports whether this node may do work of kind w now. It takes or extends the hold on the row if necessary.
func (j *java) use(ctx context.Context, w work) (bool, error) {
	now := time.Now()
	j.mu.Lock()
	t := j.taken[w]
	resting := now.Before(j.rests[w])
	// If more than half of the hold remains, the database need not be asked.
	if t != nil && now.Add(j.hold/2).Before(t.until) {
		t.used = now
		j.mu.Unlock()
		return true, nil
	}
	j.mu.Unlock()
	if resting {
		return false, nil
	}
	return j.acquire(ctx, w)
}

// acquire takes the row for w, or extends the hold on it, and reports whether it succeeded. Several Qiao nodes may hold
// a row at once, because each node processes only its own share of the transactions.
func (j *java) acquire(ctx context.Context, w work) (bool, error) {
	d := j.n.s.dialect
	asked := time.Now()
	st := d.statement("UPDATE distributed_lock SET lock_value=").param(j.holds())
	st.add(", expire=" + d.clock + "+").param(j.hold.Milliseconds()).add(" WHERE lock_key=").param(string(w))
	st.add(" AND (expire<" + d.clock + " OR lock_value LIKE '" + holdPrefix + "%')")
	taken, err := j.n.s.exec(ctx, st)
	if err != nil {
		return false, fmt.Errorf("take %s in distributed_lock: %w", w, err)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	switch t := j.taken[w]; {
	case taken == 0:
		delete(j.taken, w)
	case t == nil:
		j.taken[w] = &takenWork{since: asked, until: asked.Add(j.hold), used: asked}
	default:
		t.until = asked.Add(j.hold)
		t.used = asked
	}
	return taken > 0, nil
}

// holds returns the value that this node writes into a row that it holds.
func (j *java) holds() string { return holdPrefix + strconv.Itoa(j.n.WorkerID()) }

// detect reads distributed_lock, records any traces of Java coordinators, and writes Qiao's mark into the free rows
// that lack it.
//
// first must be true for the first call. An empty row is then ambiguous: Java may have just freed it, or it may be
// unchanged since the table was created. detect marks the row and returns unsure. A second call, after javaPeriod,
// shows whether Java has overwritten the mark.
func (j *java) detect(ctx context.Context, first bool) (unsure bool, err error) {
	d := j.n.s.dialect
	type found struct {
		value   string
		expires int64
	}
	rows := make(map[work]found)
	clock := int64(0)
	asked := time.Now()
	st := in(d.statement("SELECT lock_key, lock_value, COALESCE(expire,0), "+d.clock+" FROM distributed_lock WHERE lock_key IN "), works)
	err = query(ctx, retryingQuerier{j.n.s}, st, func(r *sql.Rows) error {
		var key string
		var f found
		err := r.Scan(&key, &f.value, &f.expires, &clock)
		rows[work(strings.TrimSpace(key))] = f
		return err
	})
	if err != nil {
		return false, fmt.Errorf("look for Java coordinators in distributed_lock: %w", err)
	}
	for _, w := range works {
		f, there := rows[w]
		value := strings.TrimSpace(f.value)
		if !strings.HasPrefix(value, holdPrefix) {
			j.lost(w, asked)
		}
		switch {
		case !there: // the row is missing
			err = j.firstMark(ctx, w)
		case strings.HasPrefix(value, markPrefix): // the row is free, and has Qiao's mark
			j.recordTrace(trace(value, clock), clock)
		case strings.HasPrefix(value, holdPrefix): // a Qiao node holds the row, or held it until it expired
			if f.expires < clock {
				err = j.mark(ctx, w, f.value, f.expires)
			}
		case value == "" && first:
			unsure = true // Seata's script creates the rows with a blank value
			err = j.mark(ctx, w, f.value, f.expires)
		default: // Java holds the row, or has freed it
			j.recordTrace(trace(value, clock), clock)
			if f.expires < clock {
				err = j.mark(ctx, w, f.value, f.expires)
			}
		}
		if err != nil {
			return unsure, fmt.Errorf("mark %s in distributed_lock: %w", w, err)
		}
	}
	return unsure, nil
}

// lost handles a row that no Qiao node held at the given time. If this node believed that it held the row, another Qiao
// node has released it to give Java a turn. This node then leaves the row alone for restTime too.
func (j *java) lost(w work, at time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	t := j.taken[w]
	if t == nil {
		return
	}
	// If this node has acquired the row again since it was read, the hold is still valid.
	acquiredAt := t.until.Add(-j.hold)
	if acquiredAt.Before(at) {
		delete(j.taken, w)
		j.rests[w] = at.Add(restTime)
	}
}

// recordTrace records that a Java coordinator was present at stamp, in Unix seconds. clock is the database's current
// time, in Unix milliseconds. A new trace empties the cache.
func (j *java) recordTrace(stamp, clock int64) {
	ahead := clock/1000 + maxAhead
	j.mu.Lock()
	if j.stamp > ahead { // the database's clock was set back
		j.stamp = 0
	}
	newer := stamp > j.stamp && stamp <= ahead
	if newer {
		j.stamp = stamp
		j.seen = time.Now().Add(-time.Duration(max(0, clock-stamp*1000)) * time.Millisecond)
	}
	j.mu.Unlock()
	if newer {
		j.n.s.cache.invalidateAll() // must follow the update of lastSeen, which keeps new records out of the cache
	}
}

// wrote records that another program has changed a transaction. clock is the database's time, in Unix milliseconds.
// This is the only trace of a Java coordinator whose store.db.distributedLockTable is blank or names a different table.
func (j *java) wrote(clock int64) {
	before := j.present()
	j.recordTrace(clock/1000, clock)
	j.mu.Lock()
	told := j.silent
	j.silent = j.silent || !before
	j.mu.Unlock()
	if !before && !told {
		j.n.s.logger.Warn("another program writes the store's tables without a row of distributed_lock; if it is a Java coordinator, " +
			"set store.db.distributedLockTable of that one to distributed_lock, or both do the same work at the same time")
	}
}

// traces returns the query with which every group checks for Java coordinators. The check is timely because a Java
// coordinator takes rows of distributed_lock before it serves a client. The query also stores the database's time in
// *micros.
func (j *java) traces(micros *int64) rowQuery {
	st := j.n.s.dialect.statement("SELECT lock_value, " + j.n.s.dialect.micros + " FROM distributed_lock")
	return rowQuery{in(st.add(" WHERE lock_key IN "), works), func(rows *sql.Rows) error {
		var value string
		err := rows.Scan(&value, micros)
		j.recordTrace(trace(value, *micros/1000), *micros/1000)
		return err
	}}
}

// trace interprets the value of a row of distributed_lock. It returns the time at which a Java coordinator was last
// present, in Unix seconds, or 0 if the value gives no sign of Java. A value that Qiao did not write means that Java is
// present now, at clock (in Unix milliseconds).
func trace(value string, clock int64) int64 {
	value = strings.TrimSpace(value)
	if mark, marked := strings.CutPrefix(value, markPrefix); marked {
		stamp, _ := strconv.ParseInt(mark, 10, 64) // 0 if malformed
		return stamp
	}
	if strings.HasPrefix(value, holdPrefix) {
		return 0
	}
	return clock / 1000
}

// marking returns the mark that this node writes into a free row.
func (j *java) marking() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return markPrefix + strconv.FormatInt(j.stamp, 10)
}

// firstMark inserts the missing row for w, with Qiao's mark.
func (j *java) firstMark(ctx context.Context, w work) error {
	st := j.n.s.dialect.statement("INSERT INTO distributed_lock (lock_key,lock_value,expire) VALUES ")
	_, err := j.n.s.exec(ctx, st.tuple(string(w), j.marking(), 0))
	if err != nil && j.n.s.dialect.failure(err) == raced {
		return nil // another node was faster
	}
	return err
}

// mark writes Qiao's mark into a free row, provided that the row still has the given value and expiry time.
func (j *java) mark(ctx context.Context, w work, value string, expires int64) error {
	st := j.n.s.dialect.statement("UPDATE distributed_lock SET lock_value=").param(j.marking()).add(", expire=0 WHERE lock_key=").param(string(w))
	st.add(" AND lock_value=").param(value).add(" AND COALESCE(expire,0)=").param(expires)
	_, err := j.n.s.exec(ctx, st)
	return err
}

// keep maintains this node's rows of distributed_lock. It is called periodically.
//
// While a Java coordinator is present, maintainHolds keeps the row for timeouts, because Java could otherwise time out
// a transaction that Qiao is committing. It releases the other rows when they are idle or have been held for too long.
// Java needs a turn at that work, because it may be connected to clients that this node cannot reach.
func (j *java) keep(ctx context.Context) error {
	present := j.present()
	now := time.Now()
	if present {
		if _, err := j.acquire(ctx, timeOuts); err != nil {
			return err
		}
	}
	var back []work
	j.mu.Lock()
	for w, t := range j.taken {
		if present && w == timeOuts {
			continue
		}
		inUse := now.Sub(t.used) < idleTime
		if inUse && now.Sub(t.since) < longest {
			continue
		}
		back = append(back, w)
		j.rests[w] = now.Add(restTime)
	}
	j.mu.Unlock()
	return j.release(ctx, back)
}

// release frees the rows for the given kinds of work, if they still have this node's value.
func (j *java) release(ctx context.Context, back []work) error {
	for _, w := range back {
		j.mu.Lock()
		delete(j.taken, w)
		j.mu.Unlock()
		st := j.n.s.dialect.statement("UPDATE distributed_lock SET lock_value=").param(j.marking())
		st.add(", expire=0 WHERE lock_key=").param(string(w)).add(" AND lock_value=").param(j.holds())
		if _, err := j.n.s.exec(ctx, st); err != nil {
			return fmt.Errorf("give %s back in distributed_lock: %w", w, err)
		}
	}
	return nil
}

// releaseAll frees all rows that this node holds.
func (j *java) releaseAll(ctx context.Context) error {
	var back []work
	j.mu.Lock()
	for w := range j.taken {
		back = append(back, w)
	}
	j.mu.Unlock()
	return j.release(ctx, back)
}

// BesideJava reports whether a Java coordinator may be using the same tables.
func (s *Store) BesideJava() bool { return s.node.java.present() }
