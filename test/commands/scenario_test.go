//go:build unix

package commands

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

// never is a duration that is longer than any test run.
const never = 10 * time.Hour

// scenario holds a server of the version under test, and the services that use it. The services always use the current
// SDK.
type scenario struct {
	terminal
	participant string // URL of the HTTP participant
	api         *operator.Client
	shop, stock *client.Client
	db          *sql.DB // the stock service's database
}

func newScenario(t *testing.T, program, participant string) *scenario {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata")))
	secret := filepath.Join(dir, "secret")
	require.NoError(t, os.WriteFile(secret, []byte(strings.Repeat("s", 64)), 0o600))
	t.Setenv(testenv.QiaoVariable, program)
	// Turn off automatic retries, so that a stuck transaction does not change while the commands inspect it.
	server := testenv.Qiao(t, "--retry-after", never.String(), "--retry-max", never.String(),
		"--http-allow", participant, "--http-secret-file", secret, "--data", filepath.Join(dir, "data")).Address()
	s := &scenario{
		terminal:    terminal{t: t, program: program, server: server, dir: dir},
		participant: participant,
		api:         &operator.Client{Server: server},
	}
	s.ids = map[string]string{"<participant>": strings.TrimPrefix(participant, "http://"), "<dir>": dir}
	return s
}

func (s *scenario) play(flags map[string][]string) {
	s.offline()
	s.finished()
	s.hazards()
	s.stuck()
	s.runFilters(flags)
	s.actions()
	s.stores()
	s.accounts()
}

// offline runs the commands that need no server. It also creates the stock service's database, for the later stages.
func (s *scenario) offline() {
	s.stage = "offline"
	const database = "--driver sqlite --dsn stock.db"
	plain, err := sql.Open("sqlite", filepath.Join(s.dir, "stock.db"))
	require.NoError(s.t, err)
	_, err = plain.Exec(`CREATE TABLE stock (id INTEGER PRIMARY KEY, n INT); CREATE TABLE keyless (n INT);
		INSERT INTO stock VALUES (1, 10), (2, 10), (3, 10)`)
	require.NoError(s.t, errors.Join(err, plain.Close()))
	s.run("doctor " + database)
	for _, command := range []string{"undo-table", "fence-table", "inbox-table", "outbox-table", "saga tables"} {
		s.run(command + " " + database)
	}
	s.run("doctor " + database)
	s.run("explain "+database, "UPDATE stock SET n = n - 1 WHERE id = 1")
	s.run("explain "+database, "UPDATE keyless SET n = 0")
	s.run("saga list " + database)
	s.run("saga list --unread-signals " + database)
	s.run("saga stop unknown " + database)
	s.runAll(`
		version
		cert server
		saga validate order.json
		saga validate secret
		saga run order.json
		saga run order.json --params {"count":2,"price":5}
		saga run order.json --params {"count":2,"price":5} --fail bank.pay=NoMoney`)
}

func (s *scenario) finished() {
	s.stage = "finished"
	s.startServices()
	defer s.stopServices()
	ctx := s.t.Context()
	committed := s.begin("committed", never)
	s.takeStock(committed.XID(), 1)
	require.NoError(s.t, committed.Commit(ctx))
	s.awaitHistory("<committed>")

	soldOut := errors.New("sold out")
	err := s.shop.TM().Run(ctx, tm.Options{Name: "placeOrder", BusinessKey: "order-rolled-back"}, func(ctx context.Context) error {
		x := xid.FromContext(ctx)
		s.ids["<rolled-back>"] = x
		s.takeStock(x, 1)
		s.try(x, s.stock, "pay", succeeds)
		return soldOut
	})
	require.ErrorIs(s.t, err, soldOut)
	s.awaitHistory("<rolled-back>")

	s.overHTTP("http-committed", "shop", succeeds, "commit")
	s.awaitHistory("<http-committed>")
	s.overHTTP("http-rolled-back", "bank", succeeds, "rollback")
	s.awaitHistory("<http-rolled-back>")
	s.runAll(`
		tx show <committed>
		tx show order-rolled-back
		tx show <http-committed>
		tx show <http-rolled-back>
		tx show unknown
		tx watch <committed>
		tx list
		tx problems
		cluster status
		doctor`)
}

// hazards reports each kind of hazard, and runs the doctor after each. The harmless kinds come first, because the
// doctor's exit code depends on all hazards so far.
func (s *scenario) hazards() {
	for _, kind := range []ext.HazardKind{ext.HazardEarlyReply, ext.HazardRefused, ext.HazardOrphan, ext.HazardFailover, ext.HazardLateWrite} {
		s.stage = string(kind)
		reporter := s.connect("shop")
		hazard.Report(s.t.Context(), ext.Hazard{Kind: kind, XID: s.ids["<committed>"], Cause: "something was seen"})
		require.NoError(s.t, reporter.Close(s.t.Context())) // Close sends the report before it returns
		s.run("doctor")
	}
}

// stuck creates a stuck transaction for each kind of problem. It ignores the errors of their commits and rollbacks,
// because these errors are the intended problems.
func (s *scenario) stuck() {
	s.stage = "stuck"
	s.startServices()
	ctx := s.t.Context()
	s.begin("timed-out", time.Millisecond)
	s.awaitHistory("<timed-out>")
	s.takeStock(s.begin("blocking", never).XID(), 1)
	s.begin("waiting", never)

	changed := s.begin("changed", never)
	s.takeStock(changed.XID(), 2)
	_, err := s.db.ExecContext(datasource.AllowLocal(ctx), "UPDATE stock SET n = n + 5 WHERE id = 2")
	require.NoError(s.t, err)
	_ = changed.Rollback(ctx)
	s.awaitProblem("<changed>", operator.ProblemRowsChanged)

	commit := func(name, outcome, problem string) {
		tx := s.begin(name, never)
		s.try(tx.XID(), s.stock, "pay", outcome)
		_ = tx.Commit(ctx)
		s.awaitProblem("<"+name+">", problem)
	}
	commit("failing", fails, operator.ProblemRetrying)
	commit("refused", refuses, operator.ProblemFailed)
	commit("stopped", fails, operator.ProblemRetrying)
	s.run("tx stop <stopped> --reason incident")

	bank := s.connect("bank")
	require.NoError(s.t, bank.RM().RegisterResource(ctx, action("credit")))
	disconnected := s.begin("disconnected", never)
	s.try(disconnected.XID(), bank, "credit", succeeds)
	s.disconnect(bank, "bank")
	_ = disconnected.Commit(ctx)
	s.awaitProblem("<disconnected>", operator.ProblemDisconnected)

	s.overHTTP("http-failing", "shop", fails, "commit")
	s.awaitProblem("<http-failing>", operator.ProblemRetrying)
	s.overHTTP("http-refused", "bank", refuses, "rollback")
	s.awaitProblem("<http-refused>", operator.ProblemFailed)

	s.keepBlocking()
	s.awaitProblem("<blocking>", operator.ProblemBlocking)
	for _, name := range []string{"blocking", "waiting", "changed", "failing", "refused", "stopped", "disconnected", "http-failing", "http-refused"} {
		s.run("tx show <" + name + ">")
	}
	s.run("tx list --problem", s.awaitProblem("<http-failing>", operator.ProblemRetrying).ID)
	s.runAll(`
		tx show <timed-out>
		tx list --stuck --service shop
		tx sql
		tx sql --value n
		top --once
		doctor`)
}

func (s *scenario) actions() {
	s.stage = "actions"
	s.keepBlocking()
	s.runAll(`
		tx retry <failing>
		tx retry <committed> --reason incident
		tx rollback <failing> --reason incident
		tx retry <refused> --reason incident
		tx retry <changed> --reason incident
		tx resume <stopped> --reason incident --wait 0`)
	refused, err := s.api.Transaction(s.t.Context(), s.ids["<refused>"])
	require.NoError(s.t, err)
	s.run("tx resolve <refused> --reason incident", strconv.FormatInt(refused.Parts[0].ID, 10))
	s.awaitHistory("<refused>")
	preview := s.run("tx rollback --xid <blocking> --dry-run")
	s.run("tx rollback --xid <blocking> --reason incident")
	s.run("tx rollback --xid <blocking> --reason incident --confirm", fmt.Sprint(preview["confirm"]))
	s.awaitHistory("<blocking>")
	s.runAll(`
		tx stop --xid <http-failing> --reason incident --yes
		tx show <refused>
		tx show <blocking>
		tx audit
		tx audit <refused>
		tx sql --amount n --audit
		lock list`)
}

func (s *scenario) stores() {
	s.stage = "stores"
	s.runAll(`
		store backup backup
		store verify backup
		store verify secret
		store restore backup restored
		store copy --from dir:restored --dry-run`)
}

func (s *scenario) accounts() {
	s.stage = "accounts"
	s.runAll(`
		account first ann --first-token-file data/first-account-token
		tx list
		login ann
		account add bob --role read
		account role bob operate
		account password bob
		account list
		account remove bob
		account token list
		account token add ann --about report --role read
		account token remove unknown
		logout`)
}

// keepBlocking makes a request conflict with the lock of the transaction <blocking>. It must be repeated, because the
// server forgets the conflict after a minute.
func (s *scenario) keepBlocking() {
	err := s.stock.RM().CheckLocks(s.t.Context(), s.ids["<waiting>"], protocol.TypeAT, "stock-db", "stock:1")
	require.ErrorIs(s.t, err, rm.ErrLockConflict)
}

func (s *scenario) disconnect(c *client.Client, application string) {
	closeNow(c)
	s.await(func(t *assert.CollectT) {
		services, err := s.api.Services(s.t.Context())
		require.NoError(t, err)
		require.False(t, slices.ContainsFunc(services.Items, func(s operator.Service) bool { return s.Application == application }))
	})
}

func (s *scenario) awaitHistory(label string) {
	s.await(func(t *assert.CollectT) {
		history, err := s.api.History(s.t.Context(), operator.HistoryFilter{XID: s.ids[label]})
		require.NoError(t, err)
		require.Len(t, history.Items, 1, label)
	})
}

func (s *scenario) awaitProblem(label, kind string) (problem operator.Problem) {
	s.await(func(t *assert.CollectT) {
		stuck, err := s.api.Transactions(s.t.Context(), operator.Filter{Stuck: true, XID: s.ids[label]})
		require.NoError(t, err)
		require.Len(t, stuck.Items, 1, label)
		problem = stuck.Items[0].Problem
		require.Equal(t, kind, problem.Kind, label)
	})
	return problem
}

func (s *scenario) await(condition func(*assert.CollectT)) {
	require.EventuallyWithT(s.t, condition, time.Minute, 50*time.Millisecond)
}
