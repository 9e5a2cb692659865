package xa

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// probe checks whether a slow statement waits for a prepared branch of its own
// global transaction. That is a deadlock, because the branch keeps its locks until
// the global transaction ends. The caller calls probe once a second while the
// statement runs, and w keeps the state between the calls. The verdict is deadlocked
// if the deadlock is proven, suspected if it is possible, and unrelated otherwise.
//
// InnoDB shows its locks only to privileged users, and never with the XA name of the
// holder. So probe tries two indirect proofs. First, needsOwnRows compares the
// statement's rows with the rows of the earlier branches' statements. Second,
// eliminate identifies the holder of the lock by elimination.
func (d *mysqlDatabase) probe(ctx context.Context, s querier, w *waiter) (verdict, error) {
	if w.needsOwnRows(ctx) {
		return deadlocked, nil
	}
	rows, err := s.query(ctx, "XA RECOVER")
	var foreign []string
	for _, row := range rows {
		if n, _ := nameOfRecovered(row); n.xid != w.tx.xid {
			foreign = append(foreign, fmt.Sprint(row))
		}
	}
	if len(foreign) == len(rows) { // no branch of the waiter's global transaction is listed
		return unrelated, err
	}

	rows, err = s.query(ctx, "SHOW ENGINE INNODB STATUS")
	if err != nil {
		return suspected, err
	}
	if len(rows) != 1 || len(rows[0]) != 3 { // the columns are Type, Name and Status
		return suspected, nil
	}
	status := parseInnoDBStatus(text(rows[0][2]), w.tx.branch.origin.Session)
	own := w.eliminate(status.prepared, foreign)
	if status.waiterID == 0 || len(own) == 0 {
		return suspected, nil
	}
	if len(own) == status.holders && !status.truncated { // no other transaction could be the blocker
		return deadlocked, nil
	}

	// Other transactions may hold locks too, so ask the server which transactions block the waiter.
	blockers := "SELECT blocking_trx_id FROM information_schema.innodb_lock_waits WHERE requesting_trx_id = "
	if d.hasDataLockWaits {
		blockers = "SELECT blocking_engine_transaction_id FROM performance_schema.data_lock_waits " +
			"WHERE requesting_engine_transaction_id = "
	}
	rows, err = s.query(ctx, blockers+strconv.FormatUint(status.waiterID, 10))
	if slices.ContainsFunc(rows, func(row []any) bool { return slices.Contains(own, text(row[0])) }) {
		return deadlocked, nil
	}
	return suspected, err
}

// eliminate records the results of one probe, and returns the ids of the prepared InnoDB transactions that must belong
// to the waiter's global transaction. foreign holds the rows of XA RECOVER that belong to other global transactions.
//
// A transaction that was prepared both before and after an XA RECOVER must be one of
// its rows. If every current foreign row appeared later than the transaction, the
// transaction cannot be any of them, so it is one of the waiter's branches. For
// example, a transaction that probe 1 saw is the waiter's own if the oldest foreign
// row was first listed by probe 3.
func (w *waiter) eliminate(prepared, foreign []string) (own []string) {
	w.probeCount++
	w.preparedSince = firstSeen(w.preparedSince, prepared, w.probeCount)
	w.foreignSince = firstSeen(w.foreignSince, foreign, w.probeCount)
	oldestForeign := w.probeCount + 1 // Without foreign rows, a transaction must still have been seen by two probes.
	for _, since := range w.foreignSince {
		oldestForeign = min(oldestForeign, since)
	}
	for id, since := range w.preparedSince {
		if since+1 < oldestForeign { // XA RECOVER runs first, so it may list a transaction one probe later
			own = append(own, id)
		}
	}
	return own
}

// firstSeen maps each key in present to the probe that first saw it. Keys that are not in before get the current probe.
func firstSeen(before map[string]int, present []string, probe int) map[string]int {
	seen := make(map[string]int, len(present))
	for _, key := range present {
		seen[key] = cmp.Or(before[key], probe)
	}
	return seen
}

// innoDBStatus holds the facts about transactions that are parsed from SHOW ENGINE INNODB STATUS.
type innoDBStatus struct {
	// waiterID is the transaction id of the probed session if it waits for a lock, and 0 otherwise.
	waiterID uint64
	// holders counts the transactions that hold locks and wait for none.
	holders int
	// prepared has the ids of the holders that are prepared and run no statement. The second condition excludes
	// ordinary commits, which also prepare their transaction.
	prepared []string
	// truncated is true if the report is incomplete.
	truncated bool
}

var (
	hasLocks = regexp.MustCompile(`\b[1-9]\d* lock struct`)
	// idleThread matches a session's line that is not followed by a statement.
	idleThread = regexp.MustCompile(` thread id .*($|\nTrx read view|\n--------\n)`)
)

// parseInnoDBStatus parses the output of SHOW ENGINE INNODB STATUS. session is the connection id of the probed session.
func parseInnoDBStatus(report string, session int64) (s innoDBStatus) {
	s.truncated = strings.Contains(report, "... truncated...") || !strings.Contains(report, "\nFILE I/O\n")
	for _, entry := range strings.Split(report, "\n---TRANSACTION ")[1:] {
		id, state, _ := strings.Cut(entry, ", ")
		switch {
		case strings.Contains(entry, "\nLOCK WAIT "):
			if strings.Contains(entry, fmt.Sprintf(" thread id %d,", session)) {
				s.waiterID, _ = strconv.ParseUint(id, 10, 64) // MariaDB assigns no id to a transaction that has only read
			}
		case hasLocks.MatchString(entry):
			s.holders++
			idle := !strings.Contains(entry, " thread id ") || idleThread.MatchString(entry)
			if idle && strings.HasPrefix(state, "ACTIVE (PREPARED)") {
				s.prepared = append(s.prepared, id)
			}
		}
	}
	return s
}
