package schedules

import (
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

// ending says how and when A decides.
type ending struct {
	commit bool
	// outlasts means that B has a short LockWait, and that A stays open until B's statement has ended.
	outlasts bool
}

func (e ending) String() string {
	text := map[bool]string{true: "A commits", false: "A rolls back"}[e.commit]
	if e.outlasts {
		text += " after B's LockWait"
	}
	return text
}

// observation is what one run of a trial has shown.
type observation struct {
	// outcome has the results of A and B, and the changes of the tables.
	outcome []string
	// waited means that B's statement had not ended when A went on. needlessWait means that it has waited for a
	// transaction that should not matter to it.
	waited, needlessWait bool
	// stuck is the reason why a rollback cannot finish.
	stuck      string
	errA, errB error
}

func (s *stage) newA(key sourceKey) *party {
	return s.newParty("A", key, style{level: s.server.levels[0]})
}

func (s *stage) newB(t trial, e ending) *party {
	return s.newParty("B", sourceKey{
		service: "b", native: t.style.native, impatient: e.outlasts,
		otherDefault: !t.style.place.local && t.style.level != s.server.levels[0],
	}, t.style)
}

// play runs a trial in global transactions.
func (s *stage) play(t trial, e ending) (o observation) {
	var bystander *party
	if change := t.topic.value("bystander"); change != "" && !*control {
		bystander = s.newA(sourceKey{service: "a"})
		bystander.change(change)
		require.NoError(s.t, bystander.err, "the bystander")
	}
	a := s.newA(sourceKey{service: "a"})
	early, late, _ := strings.Cut(t.change.sql, "then ")
	a.change(early)
	if s.afterChange != nil {
		s.afterChange()
	}

	b := s.newB(t, e)
	save := t.topic.value("save")
	// B pauses after its statement if it saves, or if a crash could leave the outcome of its commit unknown.
	pauses := save != "" || t.topic.crash
	mayGoOn := make(chan struct{})
	asked := inBackground(func() {
		b.ask(t)
		if !pauses {
			b.decide(true)
		}
	})
	finished := inBackground(func() {
		<-asked
		if pauses {
			<-mayGoOn
			b.change(save)
			b.decide(true)
		}
	})
	switch {
	case e.outlasts:
		<-asked
	case t.topic.noWait && !*control:
		o.needlessWait = s.keepsWaiting(b, asked)
	default:
		o.waited = s.seemsToWait(b, asked)
	}
	if s.beforeDecision != nil {
		s.beforeDecision()
	}

	decided := inBackground(func() {
		a.change(late)
		a.decide(e.commit)
	})
	if pauses {
		s.seemsToWait(a, decided) // A may need a row that B has locked
	}
	close(mayGoOn)
	<-decided
	if bystander != nil {
		o.needlessWait = o.needlessWait || s.keepsWaiting(b, finished)
		bystander.decide(false)
	}
	<-finished

	o.stuck = s.awaitEnd(b) + s.awaitEnd(a) + s.awaitEnd(bystander)
	o.errA, o.errB = a.err, b.err
	if t.topic.crash && sqlerr.IsAny(b.err, tm.ErrRolledBack, rm.ErrNotActive) { // a crash can lose a begin
		b.err = tm.ErrLockConflict
	}
	if !e.commit {
		a.results = nil
	}
	o.outcome = slices.Concat(a.outcome(), b.outcome(), s.takeChanges())
	return o
}

func inBackground(f func()) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	return done
}

// seemsToWait returns false when done is closed, and true as soon as p seems to wait. A false alarm does no harm,
// because a result must be right whenever the other transaction goes on.
func (s *stage) seemsToWait(p *party, done <-chan struct{}) bool {
	return holdsBefore(done, time.Second, func(elapsed time.Duration) bool {
		if s.server == sqLite || elapsed < 50*time.Millisecond && !*control {
			return s.listedAsWaiting(p)
		}
		inDatabase, err := testenv.BusinessLockWaits(s.t.Context(), s.plain)
		require.NoError(s.t, err)
		return inDatabase > 0 || s.listedAsWaiting(p)
	})
}

// keepsWaiting returns false when done is closed, and true if p really waits. The coordinator also lists a request that
// has met a lock without waiting, so p must stay listed for a second, or else use up most of its LockWait.
func (s *stage) keepsWaiting(p *party, done <-chan struct{}) bool {
	var lastUnlisted time.Duration
	return holdsBefore(done, longLockWait*3/4, func(elapsed time.Duration) bool {
		if !s.listedAsWaiting(p) {
			lastUnlisted = elapsed
		}
		return elapsed-lastUnlisted > time.Second
	})
}

// holdsBefore returns false when done is closed, and true when the condition holds or the limit has passed.
func holdsBefore(done <-chan struct{}, limit time.Duration, condition func(elapsed time.Duration) bool) bool {
	for began := time.Now(); ; {
		select {
		case <-done:
			return false
		case <-time.After(3*time.Millisecond + min(time.Since(began)/4, 50*time.Millisecond)):
		}
		if elapsed := time.Since(began); elapsed > limit || condition(elapsed) {
			return true
		}
	}
}

// listedAsWaiting reports whether the coordinator shows operators that p waits for a row.
func (s *stage) listedAsWaiting(p *party) bool {
	if p.global == nil {
		return false
	}
	waits, err := s.operator.Waits(s.t.Context())
	require.NoError(s.t, err)
	return slices.ContainsFunc(waits.Items, func(w operator.Wait) bool { return w.XID == p.global.XID() })
}

// awaitEnd waits until the rollback of a decided transaction has finished. No other transaction may be running. If two
// further attempts fail, it returns the reason, and ends the transaction by deleting its undo records.
func (s *stage) awaitEnd(p *party) (stuck string) {
	if p == nil || p.global == nil || p.committed {
		return ""
	}
	ctx, xid := s.t.Context(), p.global.XID()
	deadline := time.Now().Add(patience)
	for retries, attempts := 0, -1; time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		ended, err := s.source(sourceKey{service: "a"}).app.Client().TM().Ended(ctx, xid)
		require.NoError(s.t, err)
		if ended {
			return stuck
		}
		details, err := s.operator.Transaction(ctx, xid)
		if err != nil || details.Attempts == attempts && details.Next != nil {
			continue
		}
		attempts = details.Attempts
		retries++
		if retries > 2 && stuck == "" && slices.ContainsFunc(details.Parts, func(b operator.Branch) bool { return b.Error != "" }) {
			stuck = fmt.Sprintf("the rollback of %s fails: %s", p.name, details.Reason)
			s.exec("DELETE FROM undo_log WHERE xid = '" + xid + "'")
		}
		_, _ = s.operator.Act(ctx, xid, operator.Action{Kind: operator.Retry, Reason: "test"}) // it may just have ended
	}
	require.FailNow(s.t, "the rollback does not end", "%s %s", p.name, stuck)
	return stuck
}

// plainOutcome runs plain transactions, and returns their outcome. Each letter of order is a step:
//
//	A  A makes its change, and commits
//	(  A makes its change
//	)  A commits
//	]  A rolls back
//	B  B runs, and commits
//	x  B fails with a lock conflict
func (s *stage) plainOutcome(t trial, order string) []string {
	t.style.place = place{own: t.style.place.own}
	t.style.level = s.server.levels[0]
	if !strings.ContainsAny(order, "A(") {
		t.change = namedSQL{}
	}
	key := fmt.Sprint(order, t.change, t.statement, t.style, t.style.place.own)
	if known, ok := s.plainOutcomes[key]; ok {
		return known
	}
	var a *party
	var ofA, ofB []string
	for _, step := range strings.ReplaceAll(order, "A", "()") {
		switch step {
		case '(':
			a = s.newA(sourceKey{})
			a.change(strings.Replace(t.change.sql, "then ", "", 1))
		case ')':
			a.decide(true)
			ofA = a.outcome()
		case ']':
			a.decide(false)
		case 'x':
			ofB = []string{"B fails: " + conflictClass}
		case 'B':
			b := s.newParty("B", sourceKey{native: t.style.native}, t.style)
			b.ask(t)
			b.change(t.topic.value("save"))
			b.decide(true)
			require.False(s.t, b.err != nil && errorClass(b.err) == unexpectedClass, "the test's own SQL is invalid: %s: %v", t.statement.sql, b.err)
			ofB = b.outcome()
		}
	}
	s.plainOutcomes[key] = slices.Concat(ofA, ofB, s.takeChanges())
	return s.plainOutcomes[key]
}

// allowedOrders returns the orders of plain transactions whose outcomes a run may have.
func allowedOrders(srv *server, t trial, e ending) []string {
	orders, beside, refused := []string{"B"}, "(B]", "x"
	if e.commit {
		orders, beside, refused = []string{"AB", "BA"}, "(B)", "Ax"
	}
	if strings.Contains(t.statement.sql, "SKIP LOCKED") && t.topic.value("save") == "" {
		orders = append(orders, beside)
	}
	if mayRefuse(srv, t, e) {
		orders = append(orders, refused)
	}
	return orders
}

// mayRefuse reports whether B may fail with a lock conflict.
func mayRefuse(srv *server, t trial, e ending) bool {
	// A snapshot of PostgreSQL can neither see nor write a row's newer version, and SQLite's write lock blocks a rollback.
	frozen := srv == sqLite || srv == postgreSQL && t.style.level == srv.levels[1]
	switch {
	case t.topic.noWait:
		return false
	case t.topic.crash, t.topic.first && t.style.place.later:
		return true
	case t.topic.name == "totals_function" && t.style.level == sql.LevelRepeatableRead && t.style.place.later && t.style.place.own:
		return true // Only the old snapshot shows B's own changes to a stored function.
	case t.topic.value("save") != "":
		return t.topic.stale && e.commit || e.outlasts || frozen && t.style.place.local && !t.topic.apart
	case t.topic.simple:
		return false
	}
	// Plain transactions fail too if they have waited to lock a row that was then changed outside of their snapshot.
	locks := isWrite(t.statement.sql) || strings.Contains(t.statement.sql, " FOR ")
	return e.outlasts || frozen && (t.style.place.later || srv == postgreSQL && locks && e.commit)
}

// The kinds of failure.
const (
	wrongResult   = "wrong result"
	refusal       = "refusal"
	otherError    = "unexpected error"
	needlessWait  = "needless wait"
	stuckRollback = "stuck rollback"
)

// check runs a trial with each ending that can make a difference. It reports the first failure, and returns its kind.
func (s *stage) check(t trial) (failure string) {
	failure, waited := s.checkEnding(t, ending{})
	saves := t.topic.value("save") != ""
	for _, next := range []struct {
		ending
		matters bool
	}{
		{ending{commit: true}, waited || saves || isWrite(t.statement.sql)},
		{ending{outlasts: true}, waited && !*control},
		{ending{commit: true, outlasts: true}, waited && saves && !*control},
	} {
		if failure == "" && next.matters {
			failure, _ = s.checkEnding(t, next.ending)
		}
	}
	return failure
}

func (s *stage) checkEnding(t trial, e ending) (failure string, waited bool) {
	o := s.play(t, e)
	orders := allowedOrders(s.server, t, e)
	allowed := slices.ContainsFunc(orders, func(order string) bool { return slices.Equal(o.outcome, s.plainOutcome(t, order)) })
	switch {
	case o.stuck != "":
		failure = stuckRollback
	case o.needlessWait:
		failure = needlessWait
	case allowed:
		return "", o.waited
	case slices.Contains(o.outcome, "B fails: "+conflictClass):
		failure = refusal
	case o.errA != nil, slices.Contains(o.outcome, "B fails: "+unexpectedClass):
		failure = otherError
	default:
		failure = wrongResult
	}

	var report strings.Builder
	fmt.Fprintf(&report, "%s\nA: %s\nB: %s\nstyle: %s\n%s", failure, t.change.sql, t.statement.sql, t.style, e)
	if save := t.topic.value("save"); save != "" {
		fmt.Fprintf(&report, "\nB's save: %s", save)
	}
	for _, problem := range []any{o.stuck, o.errA, o.errB} {
		if problem != nil && problem != "" {
			fmt.Fprintf(&report, "\nerror: %v", problem)
		}
	}
	fmt.Fprintf(&report, "\nobserved:%s", abridge(o.outcome, s.plainOutcome(t, orders[0])))
	for _, order := range orders {
		fmt.Fprintf(&report, "\nallowed, in the order %s:%s", order, abridge(s.plainOutcome(t, order), o.outcome))
	}
	s.t.Errorf("%s\n%s", report.String(), s.howToRepeat())
	return failure, o.waited
}

func (s *stage) howToRepeat() string {
	return fmt.Sprintf("repeat with: -every-style -run '^%s$'", strings.ReplaceAll(s.t.Name(), "/", "$/^"))
}

// abridge formats an outcome. Of a long one, it shows only the first lines that other lacks.
func abridge(outcome, other []string) string {
	const most = 16
	shown := outcome
	if len(outcome) > most {
		shown = slices.DeleteFunc(slices.Clone(outcome), func(line string) bool { return slices.Contains(other, line) })
		shown = shown[:min(len(shown), most)]
		shown = append(shown, fmt.Sprintf("and %d more lines", len(outcome)-len(shown)))
	}
	return "\n    " + strings.Join(shown, "\n    ")
}
