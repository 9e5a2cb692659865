//go:build linux

package dubbojava

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// purchase is a call tree that debits one row of the table stock, while another transaction, the holder, has the row's
// global lock. Every run of a purchase gets its own row, so purchases can run concurrently.
type purchase struct {
	name string
	// manager begins the transaction in Go. If it is nil, a BEGIN step begins the transaction in Java.
	manager *tm.Manager
	// steps returns the plan, which Go starts.
	steps func(at site) []step
	// hold is how long the holder keeps the row, or 0 for no holder. It counts from the purchase's first debit, so that
	// a slow machine does not shorten the wait. The holder also releases the row when the purchase has ended.
	hold            time.Duration
	holderRollsBack bool
	// firstDebitDelay delays the debit of the first attempt, but not that of a retry.
	firstDebitDelay time.Duration
}

// untilTheEnd is a hold so long that the purchase never gets its row.
const untilTheEnd = patience

// site holds the addresses and the steps that differ between two runs of a purchase.
type site struct {
	java, golang service
	// debit takes one item from the contended row. sell takes one by an insert, which never waits.
	debit, sell step
	// awaitDebits waits until every debit that has begun has ended. Only Java executes this step.
	awaitDebits step
}

func work(d time.Duration) step { return step{Op: "WORK", Millis: d.Milliseconds()} }

// local runs steps in a local transaction, which is @Transactional in Java.
func local(steps ...step) step { return step{Op: "LOCAL", Plan: plan(steps...)} }

// within sets the timeout of a call that Go makes.
func within(timeout time.Duration, s step) step {
	s.Millis = timeout.Milliseconds()
	return s
}

func orElse(s step, fallback ...step) step {
	s.Fallback = plan(fallback...)
	return s
}

func parsePlan(text string) (steps []step) {
	_ = json.Unmarshal([]byte(text), &steps) // The text is either empty, or valid JSON from the function plan.
	return steps
}

// countItems returns how many items the steps take if each of them runs once. A fallback takes as many as its call.
func countItems(steps []step) (items int) {
	for _, s := range steps {
		if s.Op == "DEBIT" || s.Op == "SELL" {
			items++
		}
		items += countItems(parsePlan(s.Plan))
	}
	return items
}

// describe formats steps for a log, as in "call tri://192.0.2.1:50051 impatient {debit; work 200ms}".
func describe(steps []step) string {
	var texts []string
	for _, s := range steps {
		text := strings.ToLower(s.Op)
		if s.Op == "CALL" {
			text += " " + s.At
		}
		if s.Load != "" {
			text += " loaded " + s.Load
		}
		if s.Impatient {
			text += " impatient"
		}
		if s.Millis > 0 {
			text += fmt.Sprintf(" %dms", s.Millis)
		}
		if s.Plan != "" {
			text += " {" + describe(parsePlan(s.Plan)) + "}"
		}
		if s.Fallback != "" {
			text += " or else {" + describe(parsePlan(s.Fallback)) + "}"
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, "; ")
}

type localTxKey struct{}

func (r *Runner) inLocalTransaction(ctx context.Context, plan string) error {
	tx, err := r.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if _, err := r.Run(context.WithValue(ctx, localTxKey{}, tx), plan); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

func (r *Runner) exec(ctx context.Context, statement string, args ...any) error {
	if tx, ok := ctx.Value(localTxKey{}).(*sql.Tx); ok {
		return expectOneRow(tx.ExecContext(ctx, statement, args...))
	}
	return expectOneRow(r.db.ExecContext(ctx, statement, args...))
}

const debitStatement = "UPDATE stock SET taken = taken + 1 WHERE item = ?"

// debit takes one item from its contended row. It reports the beginning and the end of the statement to the shop, at
// the step's address.
func (r *Runner) debit(ctx context.Context, s step) error {
	if err := notify(s.At + "/begin"); err != nil {
		return err
	}
	start := time.Now()
	err := r.exec(ctx, debitStatement, s.Item)
	report := url.Values{"millis": {fmt.Sprint(time.Since(start).Milliseconds())}}
	if err != nil {
		report.Set("error", err.Error())
	}
	return errors.Join(err, notify(s.At+"/end?"+report.Encode()))
}

func notify(address string) error {
	response, err := http.Get(address)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

// debitReport is a service's report of one run of the debit's statement.
type debitReport struct {
	duration time.Duration
	err      string
}

// trial is one run of a purchase on one Java service.
type trial struct {
	purchase
	java service
	item int
	plan []step
	// contended is closed when the first debit begins.
	contended chan struct{}

	mu          sync.Mutex
	debitsBegun int
	debits      []debitReport

	// err is the result of the purchase, and taken counts the items that it has taken in the end.
	err   error
	taken int
}

// booksAreRight reports whether the purchase has succeeded and taken exactly its items, or failed and taken none.
func (tr *trial) booksAreRight() bool {
	if tr.err != nil {
		return tr.taken == 0
	}
	return tr.taken == countItems(tr.plan)
}

// reports returns the reports of the finished debits, in the order in which they finished.
func (tr *trial) reports() []debitReport {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return slices.Clone(tr.debits)
}

func (tr *trial) String() string {
	text := "succeeded"
	if tr.err != nil {
		text = fmt.Sprintf("failed (%.400q)", tr.err)
	}
	text += fmt.Sprintf(" and took %d of %d items", tr.taken, countItems(tr.plan))
	for _, d := range tr.reports() {
		text += fmt.Sprintf("; a debit ran for %v", d.duration)
		if d.err != "" {
			text += fmt.Sprintf(" and failed (%.200q)", d.err)
		}
	}
	return text
}

func (tr *trial) beginDebit(*http.Request) {
	tr.mu.Lock()
	tr.debitsBegun++
	first := tr.debitsBegun == 1
	tr.mu.Unlock()
	if first {
		time.Sleep(tr.firstDebitDelay) // This makes the caller time out.
		close(tr.contended)
	}
}

func (tr *trial) endDebit(r *http.Request) {
	millis, _ := strconv.Atoi(r.FormValue("millis")) // Both services always send a number.
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.debits = append(tr.debits, debitReport{time.Duration(millis) * time.Millisecond, r.FormValue("error")})
}

func (tr *trial) awaitDebits(r *http.Request) {
	running := func() bool {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		return len(tr.debits) < tr.debitsBegun
	}
	for running() && r.Context().Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
}

// shop runs purchases, and afterwards reads from the database how many items each purchase took.
type shop struct {
	*neighbours
	holders *tm.Manager
	// reports serves the addresses at which services report their debits.
	reports    *http.ServeMux
	reportsURL string
	lastItem   int
}

func (s *withStarter) openShop(t *testing.T) *shop {
	for _, statement := range []string{
		"CREATE TABLE stock (item INT PRIMARY KEY, taken INT NOT NULL)",
		"CREATE TABLE sale (id INT AUTO_INCREMENT PRIMARY KEY, item INT NOT NULL)",
	} {
		_, err := s.plain.Exec(statement)
		require.NoError(t, err)
	}
	s.runner.beginPlan()
	reports := http.NewServeMux()
	server := httptest.NewServer(reports)
	t.Cleanup(server.Close)
	return &shop{neighbours: s.neighbours, holders: s.by.checked, reports: reports, reportsURL: server.URL}
}

// prepare creates the row and the plan for one run of a purchase.
func (s *shop) prepare(t *testing.T, p purchase, java service) *trial {
	s.lastItem++
	tr := &trial{purchase: p, java: java, item: s.lastItem, contended: make(chan struct{})}
	_, err := s.plain.Exec("INSERT INTO stock (item, taken) VALUES (?, 0)", tr.item)
	require.NoError(t, err)

	path := fmt.Sprint("/", tr.item)
	for name, handle := range map[string]func(*http.Request){"/begin": tr.beginDebit, "/end": tr.endDebit, "/await": tr.awaitDebits} {
		s.reports.HandleFunc(path+name, func(_ http.ResponseWriter, r *http.Request) { handle(r) })
	}
	s.reports.HandleFunc(path+"/load", func(w http.ResponseWriter, _ *http.Request) {
		var taken int
		assert.NoError(t, s.plain.QueryRow("SELECT taken FROM stock WHERE item = ?", tr.item).Scan(&taken))
		fmt.Fprint(w, taken)
	})
	tr.plan = p.steps(site{
		java:        java,
		golang:      serviceAt(s.goHTTP, goPorts),
		debit:       step{Op: "DEBIT", Item: tr.item, At: s.reportsURL + path},
		sell:        step{Op: "SELL", Item: tr.item},
		awaitDebits: step{Op: "AWAIT", At: s.reportsURL + path + "/await"},
	})
	return tr
}

// playAll runs the trials in order, several at a time, and fills in their results.
func (s *shop) playAll(t *testing.T, trials []*trial, concurrency int) {
	var playing sync.WaitGroup
	slots := make(chan struct{}, concurrency)
	for _, tr := range trials {
		slots <- struct{}{}
		playing.Go(func() {
			defer func() { <-slots }()
			assert.NoError(t, s.buy(t.Context(), tr), "the holder of %s", tr.name)
		})
	}
	playing.Wait()

	// Attempts whose callers have timed out may still write, or even begin transactions.
	services := map[service]bool{}
	for _, tr := range trials {
		services[tr.java] = true
	}
	for java := range services {
		for deadline := time.Now().Add(patience); runningInJava(t, java) > 0 || s.runner.running.Load() > 0; time.Sleep(20 * time.Millisecond) {
			require.True(t, time.Now().Before(deadline), "an attempt does not end")
		}
	}
	s.awaitPhaseTwo(t)

	for _, tr := range trials {
		const query = "SELECT taken + (SELECT COUNT(*) FROM sale WHERE sale.item = stock.item) FROM stock WHERE item = ?"
		require.NoError(t, s.plain.QueryRow(query, tr.item).Scan(&tr.taken))
		if tr.hold > 0 && !tr.holderRollsBack {
			tr.taken-- // Do not count the item that the holder took.
		}
	}
}

func runningInJava(t *testing.T, java service) (plans int) {
	response, err := http.Get(java.web + "/running")
	require.NoError(t, err)
	defer response.Body.Close()
	require.NoError(t, json.NewDecoder(response.Body).Decode(&plans))
	return plans
}

// buy runs a purchase concurrently with its holder. It returns the holder's error, and stores the purchase's error in
// the trial.
func (s *shop) buy(ctx context.Context, tr *trial) error {
	if tr.hold == 0 {
		tr.err = s.run(ctx, tr)
		return nil
	}
	holder, err := s.holders.Begin(ctx, tm.Options{Name: "holder", Timeout: 2 * patience})
	if err != nil {
		return err
	}
	if err := s.runner.exec(xid.NewContext(ctx, holder.XID()), debitStatement, tr.item); err != nil {
		return errors.Join(err, holder.Rollback(ctx))
	}

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		tr.err = s.run(ctx, tr)
	}()
	select {
	case <-tr.contended:
	case <-ended:
	}
	select {
	case <-time.After(tr.hold):
	case <-ended:
	}
	if tr.holderRollsBack {
		err = holder.Rollback(ctx)
	} else {
		err = holder.Commit(ctx)
	}
	<-ended
	return err
}

func (s *shop) run(ctx context.Context, tr *trial) error {
	run := func(ctx context.Context) error {
		_, err := s.runner.Run(ctx, plan(tr.plan...))
		return err
	}
	if tr.manager == nil {
		return run(ctx)
	}
	return tr.manager.Run(ctx, tm.Options{Name: "purchase", Timeout: patience}, run)
}
