//go:build linux

package faults

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

const (
	accounts     = 100 // on each side
	firstBalance = 1_000_000
)

// bank is the test fixture: two databases, and the processes that use them. Money moves from the debit side, on
// MariaDB, to the credit side. The credit side is on SQLite, or on PostgreSQL for XA.
type bank struct {
	t           *testing.T
	dir         string
	relay       *relay.Relay
	coordinator *process
	tm          *process
	debit       *process
	credit      *process
	books       map[string]*sql.DB // by the names of the resource managers
	drivers     map[string]string
	reportsURL  string
	web         *http.Client
	numbers     atomic.Int64

	mu      sync.Mutex
	actions map[string]func()
	// expected records, by transfer number, whether a transfer's rows must exist. A transfer without an entry may have
	// ended either way.
	expected map[int64]bool
}

// newBank starts a bank whose debit side is on the MariaDB database of dsn.
func newBank(t *testing.T, dsn string) *bank {
	t.Helper()
	return openBank(t, dsn, "sqlite", "file:"+filepath.Join(t.TempDir(), "credit.db")+
		"?_pragma=journal_mode(WAL)&_pragma=busy_timeout(60000)&_pragma=synchronous(NORMAL)")
}

// newBankFor starts a bank whose two databases support the given mode.
func newBankFor(t *testing.T, mode, dsn string) *bank {
	t.Helper()
	if mode == modeXA {
		return openBank(t, dsn, "pgx", testenv.PostgreSQL(t))
	}
	return newBank(t, dsn)
}

// openBank starts a bank on two databases.
func openBank(t *testing.T, dsn, creditDriver, creditDSN string) *bank {
	t.Helper()
	b := &bank{
		t: t, dir: t.TempDir(), relay: relay.New(t), books: map[string]*sql.DB{}, drivers: map[string]string{},
		web: &http.Client{Transport: oneShot()}, actions: map[string]func(){}, expected: map[int64]bool{},
	}
	reports := httptest.NewServer(http.HandlerFunc(b.reports))
	t.Cleanup(reports.Close)
	b.reportsURL = reports.URL
	b.coordinator = coordinator(t, b.dir, b.relay)
	b.debit = b.side("debit", "mysql", dsn)
	b.credit = b.side("credit", creditDriver, creditDSN)
	b.tm = child(t, b.dir, roleTM, roleConfig{Name: "tm", Coordinator: b.relay.Address(), Reports: b.reportsURL})
	b.coordinator.start()
	for _, p := range []*process{b.debit, b.credit, b.tm} {
		p.start()
	}
	return b
}

// side creates the tables and accounts of one side, and returns the process of its resource manager, which is not
// started yet.
func (b *bank) side(name, driver, dsn string) *process {
	b.t.Helper()
	db, err := sql.Open(driver, dsn)
	require.NoError(b.t, err)
	b.t.Cleanup(func() { _ = db.Close() })
	b.books[name], b.drivers[name] = db, driver
	require.NoError(b.t, fence.CreateTable(b.t.Context(), db, driver))
	var rows []string
	for id := range accounts {
		rows = append(rows, fmt.Sprintf("(%d, %d, 0)", id, firstBalance))
	}
	for _, statement := range []string{
		"CREATE TABLE account (id BIGINT NOT NULL PRIMARY KEY, balance BIGINT NOT NULL, pending BIGINT NOT NULL)",
		"CREATE TABLE ledger (transfer BIGINT NOT NULL PRIMARY KEY, account BIGINT NOT NULL, amount BIGINT NOT NULL)",
		"INSERT INTO account (id, balance, pending) VALUES " + strings.Join(rows, ", "),
	} {
		_, err := db.ExecContext(b.t.Context(), statement)
		require.NoError(b.t, err, statement)
	}
	dialect, err := datasource.DialectOf(driver)
	require.NoError(b.t, err)
	require.NoError(b.t, datasource.CreateUndoTable(b.t.Context(), db, dialect))
	return child(b.t, b.dir, roleRM, roleConfig{
		Name: name, Coordinator: b.relay.Address(), Reports: b.reportsURL, Driver: driver, DSN: dsn,
	})
}

// newOrder returns a new transfer. Its number determines the amount and the accounts.
func (b *bank) newOrder(mode string, commit bool, timeout time.Duration) order {
	n := b.numbers.Add(1)
	amount := n%7 + 1
	modes := [2]string{mode, mode}
	if mode == modeMixed {
		all := []string{modeAT, modeTCC, modeCall}
		modes = [2]string{all[n%3], all[(n+1)%3]}
	}
	at := func(p *process, mode string, amount int64) leg {
		account := n % (accounts / 2)
		if mode != modeAT { // use separate accounts, because other modes must not change the rows that AT has locked
			account += accounts / 2
		}
		return leg{"http://" + p.address, move{n, mode, account, amount}}
	}
	return order{
		Number: n, Mode: mode, Commit: commit, Timeout: timeout,
		Legs: []leg{at(b.debit, modes[0], -amount), at(b.credit, modes[1], amount)},
	}
}

// place sends the order to the transaction manager, and returns the outcome. If the transaction manager dies meanwhile,
// the outcome is unknown.
func (b *bank) place(o order) transferResult {
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	answer, err := postJSON[transferResult](ctx, b.web, "http://"+b.tm.address+"/transfer", o)
	if err != nil {
		return transferResult{Outcome: unknown, Error: "the transaction manager: " + err.Error()}
	}
	switch answer.Outcome {
	case committed, rolledBack:
		b.expect(o, answer.Outcome)
	case unknown:
	default:
		b.t.Errorf("transfer %d: the transaction manager was told %q: %s", o.Number, answer.Outcome, answer.Error)
	}
	return answer
}

// expect records the outcome that a transfer must have, for audit to check.
func (b *bank) expect(o order, outcome string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expected[o.Number] = outcome == committed
}

// status asks the coordinator for the status of transaction x, through the transaction manager.
func (b *bank) status(x string) string {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	status, err := postJSON[string](ctx, b.web, "http://"+b.tm.address+"/status", x)
	require.NoError(b.t, err)
	return status
}

// statuses maps each outcome to the final statuses that are consistent with it.
var statuses = map[string][]string{
	committed:  {protocol.StatusCommitted.String()},
	rolledBack: {protocol.StatusRollbacked.String(), protocol.StatusTimeoutRollbacked.String()},
}

// settle waits until all transactions have ended and left nothing behind, and then calls audit.
func (b *bank) settle(t *testing.T) {
	t.Helper()
	deadline := time.Now().Add(patience)
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for left := b.leftovers(); left != ""; left = b.leftovers() {
		if time.Now().After(deadline) {
			t.Fatalf("not every transaction ends: %s", left)
		}
		<-ticker.C
	}
	b.audit(t)
}

// leftovers describes the remains of unfinished transactions, such as locks and prepared branches. It returns "" if
// there are none.
func (b *bank) leftovers() string {
	ctx, cancel := context.WithTimeout(b.t.Context(), 10*time.Second)
	defer cancel()
	values, err := scrape.Fetch(ctx, "http://"+b.coordinator.address+"/metrics")
	if err != nil {
		return err.Error()
	}
	left := ""
	for _, name := range []string{"qiao_store_transactions", "qiao_store_branches", "qiao_store_locks"} {
		if n, ok := values[name]; !ok || n != 0 {
			left += fmt.Sprintf("%s %v; ", name, n)
		}
	}
	for name, db := range b.books {
		inDoubt, err := b.inDoubt(ctx, name)
		if err != nil {
			return err.Error()
		}
		if inDoubt > 0 {
			left += fmt.Sprintf("%s: %d branches in doubt; ", name, inDoubt)
		}
		for what, query := range map[string]string{
			"undo records":     "SELECT COUNT(*) FROM undo_log WHERE log_status = 0",
			"undecided tries":  "SELECT COUNT(*) FROM tcc_fence_log WHERE status = 1 AND action_name NOT LIKE '" + callPrefix + "%'",
			"pending accounts": "SELECT COUNT(*) FROM account WHERE pending <> 0",
		} {
			var n int
			if err := db.QueryRowContext(ctx, query).Scan(&n); err != nil {
				return err.Error()
			}
			if n != 0 {
				left += fmt.Sprintf("%s: %d %s; ", name, n, what)
			}
		}
	}
	return left
}

// inDoubt counts the branches of this bank's transactions that are prepared on
// the server of one side.
func (b *bank) inDoubt(ctx context.Context, side string) (n int, err error) {
	dialect, err := datasource.DialectOf(b.drivers[side])
	if err != nil || dialect == datasource.SQLite {
		return 0, err
	}
	branches, err := datasource.InDoubt(ctx, b.books[side], dialect)
	for _, branch := range branches {
		if strings.HasPrefix(branch.XID, b.relay.Address()+":") {
			n++
		}
	}
	return n, err
}

// audit compares the two databases with each other, and with the outcomes that the callers received.
func (b *bank) audit(t *testing.T) {
	t.Helper()
	debits := b.ledger(t, "debit")
	credits := b.ledger(t, "credit")
	require.Len(t, credits, len(debits), "some transfer stands on one side only")
	for n, amount := range debits {
		require.Equal(t, -amount, credits[n], "transfer %d", n)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for n, stands := range b.expected {
		_, found := debits[n]
		require.Equal(t, stands, found, "transfer %d stands against what was told", n)
	}
}

// ledger returns the amounts of one side's transfers, by transfer number. It also checks that the side's balances match
// these transfers.
func (b *bank) ledger(t *testing.T, side string) map[int64]int64 {
	t.Helper()
	db := b.books[side]
	var wrong int
	require.NoError(t, db.QueryRowContext(t.Context(), fmt.Sprintf(`SELECT COUNT(*) FROM account a WHERE balance <> %d +
		COALESCE((SELECT SUM(amount) FROM ledger l WHERE l.account = a.id), 0)`, firstBalance)).Scan(&wrong))
	require.Zero(t, wrong, "accounts of the %s side differ from their ledger", side)
	rows, err := db.QueryContext(t.Context(), "SELECT transfer, amount FROM ledger")
	require.NoError(t, err)
	defer rows.Close()
	found := map[int64]int64{}
	for rows.Next() {
		var n, amount int64
		require.NoError(t, rows.Scan(&n, &amount))
		found[n] = amount
	}
	require.NoError(t, rows.Err())
	return found
}
