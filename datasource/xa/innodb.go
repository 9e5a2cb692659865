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

// probe has two proofs, since InnoDB shows its locks only to privileged users, and never with a branch's name.
func (d *mysqlDatabase) probe(ctx context.Context, s querier, w *waiter) (verdict, error) {
	rows, err := s.query(ctx, "XA RECOVER")
	var foreign []string
	for _, row := range rows {
		if n, _ := nameOfRecovered(row); n.xid != w.tx.xid {
			foreign = append(foreign, fmt.Sprint(row))
		}
	}
	if len(foreign) == len(rows) {
		return unrelated, err
	}
	if w.needsOwnRows(ctx) {
		return deadlocked, nil
	}
	rows, err = s.query(ctx, "SHOW ENGINE INNODB STATUS")
	if err != nil || len(rows) != 1 || len(rows[0]) != 3 {
		return suspected, err
	}
	status := parseStatus(text(rows[0][2]), w.tx.branch.origin.Session)
	own := w.eliminate(status.prepared, foreign)
	if status.waiter == 0 || len(own) == 0 {
		return suspected, nil
	}
	if len(own) == status.holders && !status.truncated { // there is nobody else to wait for
		return deadlocked, nil
	}
	blockers := "SELECT blocking_trx_id FROM information_schema.innodb_lock_waits WHERE requesting_trx_id = "
	if d.dataLocks {
		blockers = "SELECT blocking_engine_transaction_id FROM performance_schema.data_lock_waits " +
			"WHERE requesting_engine_transaction_id = "
	}
	rows, err = s.query(ctx, blockers+strconv.FormatUint(status.waiter, 10))
	if slices.ContainsFunc(rows, func(row []any) bool { return slices.Contains(own, text(row[0])) }) {
		return deadlocked, nil
	}
	return suspected, err
}

// eliminate returns those of InnoDB's prepared transactions that must belong to the waiter's global transaction. One that
// was prepared before and after XA RECOVER is in that list, so it is none of the foreign ones that come and go meanwhile.
func (w *waiter) eliminate(prepared, foreign []string) (own []string) {
	w.probes++
	w.prepared, w.foreign = firstSeen(w.prepared, prepared, w.probes), firstSeen(w.foreign, foreign, w.probes)
	oldest := w.probes + 1
	for _, since := range w.foreign {
		oldest = min(oldest, since)
	}
	for id, since := range w.prepared {
		if since+1 < oldest { // XA RECOVER comes first, so it may list a transaction one probe later
			own = append(own, id)
		}
	}
	return own
}

// firstSeen maps each of the present keys to the probe since which it has been present.
func firstSeen(before map[string]int, present []string, probe int) map[string]int {
	now := make(map[string]int, len(present))
	for _, key := range present {
		now[key] = cmp.Or(before[key], probe)
	}
	return now
}

// innoDBStatus is what InnoDB's status says about its transactions.
type innoDBStatus struct {
	// waiter is the id of the given session's transaction, if that waits for a lock.
	waiter uint64
	// holders counts those that have locks and wait for none. prepared are the ids of those among them that are prepared
	// and run no statement: an ordinary COMMIT prepares its transaction, too.
	holders   int
	prepared  []string
	truncated bool
}

var (
	hasLocks = regexp.MustCompile(`\b[1-9]\d* lock struct`)
	// idleThread is the line of a session, with no statement after it.
	idleThread = regexp.MustCompile(` thread id .*($|\nTrx read view|\n--------\n)`)
)

func parseStatus(report string, session int64) (s innoDBStatus) {
	s.truncated = strings.Contains(report, "... truncated...") || !strings.Contains(report, "\nFILE I/O\n")
	for _, entry := range strings.Split(report, "\n---TRANSACTION ")[1:] {
		id, state, _ := strings.Cut(entry, ", ")
		switch {
		case strings.Contains(entry, "\nLOCK WAIT "):
			if strings.Contains(entry, fmt.Sprintf(" thread id %d,", session)) {
				s.waiter, _ = strconv.ParseUint(id, 10, 64) // MariaDB gives none to one that has only read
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
