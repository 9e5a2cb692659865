package meta

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

const (
	// maxAnswers is how many answers an indicator keeps: sessions with different settings describe one table differently.
	maxAnswers = 8
	// enoughHolders is the number of lock holders at which one is likely to be left when a probe's answers arrive.
	enoughHolders = 3
	// holdersTrusted bounds the harm of a holder whose session was killed without its knowing.
	holdersTrusted = 250 * time.Millisecond
)

// watch holds the indicators of one version of a table. It must not refer to the table, whose lifetime bounds its own.
type watch struct {
	name       name
	lock       string
	imageLocks bool
	indicators []*indicator
	// admitsDDL means that migrations do not wait for lock.
	admitsDDL bool
	// session is the PostgresSession that has read the table.
	session string
	// bySession means that sessions with different settings get different answers for the same table.
	bySession bool
	// temporary, if set, reports whether the first indicator's rows are about a temporary table of the same name.
	temporary func(rows [][]any) bool
	// snapshot, if set, reports whether the first indicator's rows are about the same table, and come from a snapshot.
	snapshot func(rows [][]any) bool
	// pin makes a connection with another search path find t by the name.
	pin func(conn Queryer, t *schema.Table) Queryer

	// prepared, if set, can take the place of the first indicator.
	prepared *preparedCheck

	// acceptTriggers is that of the cache.
	acceptTriggers func(*schema.Table)

	readAt  time.Time
	holders atomic.Int32
	// stale makes the next lookup read the table again.
	stale atomic.Bool
}

// indicator is a query whose answer changes with some part of a table's schema.
type indicator struct {
	need  Need
	query string
	// wider, if set, is a query for NeedReferences whose answer serves as well.
	wider string
	// digest reduces the rows to what matters. An empty result proves nothing.
	digest func(rows [][]any) string
	// locked means that the part cannot change while any transaction holds the table's lock.
	locked bool
	// verify is set if the answer also changes for other reasons.
	verify verifier
	// costly means that verify sends many queries, or scans the server. It is then left out while the budget is spent.
	costly bool
	budget *budget
	// turn is held during verify, so that concurrent transactions share one call.
	turn chan struct{}

	// seenAt is when an answer was last found right, and verifiedAt when the last successful verify began.
	seenAt, verifiedAt atomic.Pointer[time.Time]

	mu      sync.Mutex
	answers []string
}

// among returns the index of the query that answers s, or -1.
func (s *indicator) among(queries []string) int {
	return slices.IndexFunc(queries, func(query string) bool { return query == s.query || query == s.wider })
}

// verifier reports whether a part of the schema is still as in t.
type verifier func(ctx context.Context, conn Queryer, t *schema.Table) (bool, error)

// observation is what a transaction that held the table's lock had seen at some time.
type observation struct {
	conn    Queryer
	need    Need
	at      time.Time
	queries []string
	answers [][][]any
}

// answer returns the digest for s, and sends its query if that has not been done.
func (o *observation) answer(ctx context.Context, s *indicator) (string, error) {
	if i := s.among(o.queries); i >= 0 {
		return s.digest(o.answers[i]), nil
	}
	rows, err := o.conn.Query(ctx, s.query)
	if err != nil {
		return "", err
	}
	o.queries, o.answers = append(slices.Clip(o.queries), s.query), append(slices.Clip(o.answers), rows)
	return s.digest(rows), nil
}

// start completes the first answers. They precede the table's read, so that a migration in between shows as a change.
func (w *watch) start(ctx context.Context, conn Queryer, budgets []budget) error {
	o := observation{conn: conn}
	for _, s := range w.indicators {
		if len(s.answers) == 0 {
			answer, err := o.answer(ctx, s)
			if err != nil {
				return err
			}
			s.accept(answer)
		}
		if s.costly {
			s.budget = &budgets[s.need]
		}
		s.turn = make(chan struct{}, 1)
		s.seenAt.Store(&w.readAt)
		s.verifiedAt.Store(&w.readAt)
	}
	return nil
}

func (w *watch) queries(need Need) []string {
	queries := make([]string, 0, len(w.indicators))
	for _, s := range w.indicators {
		if s.wider != "" && need == NeedReferences {
			continue
		}
		if s.need <= need && !w.held(s, enoughHolders) && !slices.Contains(queries, s.query) {
			queries = append(queries, s.query)
		}
	}
	return queries
}

// held reports whether the locks of so many other transactions make it needless to ask for s.
func (w *watch) held(s *indicator, holders int32) bool {
	return s.locked && w.holders.Load() >= holders && time.Since(*s.seenAt.Load()) < holdersTrusted
}

// fromSnapshot reports whether o may show an old catalogue. A snapshot shows that a row of the catalogue has been replaced,
// but not that one was added, as for a foreign key or a trigger.
func (w *watch) fromSnapshot(o observation) bool {
	return w.snapshot != nil && w.snapshot(o.answers[0])
}

// agrees reports whether the indicators that o needs are still those of t.
func (w *watch) agrees(ctx context.Context, t *schema.Table, o observation) (bool, error) {
	if w.stale.Load() {
		return false, nil
	}
	indicators := w.indicators
	analysis := w.prepared.analysisIn(o)
	proven := w.prepared.isProven(analysis)
	if proven {
		indicators = indicators[1:]
	}
	for _, s := range indicators {
		if s.need > o.need || s.among(o.queries) < 0 && w.held(s, 1) {
			continue
		}
		if same, err := o.agrees(ctx, t, s); !same || err != nil {
			return false, err
		}
	}
	if analysis != "" && !proven && !w.fromSnapshot(o) {
		w.prepared.prove(analysis)
	}
	return true, nil
}

// agrees reports whether one indicator is still that of t.
func (o *observation) agrees(ctx context.Context, t *schema.Table, s *indicator) (bool, error) {
	answer, err := o.answer(ctx, s)
	if err != nil {
		return false, err
	}
	same, err := s.check(ctx, t, *o, answer)
	if same && err == nil && s.locked {
		s.seenAt.Store(new(o.at))
	}
	return same, err
}

// adopt accepts the answers of a transaction that held the lock while the table was read.
func (w *watch) adopt(o observation) {
	for _, s := range w.indicators {
		if i := s.among(o.queries); i >= 0 {
			s.accept(s.digest(o.answers[i]))
		}
	}
}

// inherit accepts the answers of an equal version, so that different sessions do not take turns at reading the table.
func (w *watch) inherit(former *watch) {
	for i, s := range w.indicators[:min(len(w.indicators), len(former.indicators))] {
		if f := former.indicators[i]; f != s && f.query == s.query {
			f.mu.Lock()
			answers := slices.Clone(f.answers[max(0, len(f.answers)-maxAnswers+2):]) // leaves room for the newest
			f.mu.Unlock()
			for _, answer := range answers {
				s.accept(answer)
			}
		}
	}
}

// check reports whether the part of the schema that s stands for is still as in t.
func (s *indicator) check(ctx context.Context, t *schema.Table, o observation, answer string) (bool, error) {
	if s.accepts(answer) {
		return true, nil
	}
	if s.verify == nil {
		return false, nil
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-time.After(longestRead): // the other may be waiting for a migration, and that for this transaction
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if s.accepts(answer) || s.verifiedAt.Load().After(o.at) || s.budget.spent() {
		return true, nil
	}
	began := time.Now()
	same, err := s.verify(ctx, o.conn, t)
	s.budget.spend(time.Since(began))
	if same && err == nil {
		s.accept(answer)
		s.verifiedAt.Store(&began)
	}
	return same, err
}

func (s *indicator) accepts(answer string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.answers, answer)
}

func (s *indicator) accept(answer string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if answer != "" && !slices.Contains(s.answers, answer) {
		s.answers = append(s.answers[max(0, len(s.answers)-maxAnswers+1):], answer)
	}
}

// digest writes all values of the rows, whose order does not count.
func digest(rows [][]any) string {
	lines := make([]string, len(rows))
	for i, row := range rows {
		r := record{values: row}
		for column := range row {
			lines[i] += r.text(column) + " "
		}
		if r.err != nil {
			return ""
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n") + "."
}

// budget lets costly checks take a hundredth of the time, and longestRead at a stretch. Nil has no limit.
type budget struct {
	mu     sync.Mutex
	repaid time.Time
}

const budgetShare = 100

func (b *budget) spent() bool {
	if b == nil {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Until(b.repaid) > budgetShare*longestRead
}

func (b *budget) spend(d time.Duration) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.repaid = time.Now().Add(max(0, time.Until(b.repaid)) + budgetShare*min(d, longestRead/2)) // a stall is no cost
}
