package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/doctor"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

func (h *operatorFixture) metricsText() string {
	h.Helper()
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	answer, err := c.Get("http://" + h.server.address + "/metrics")
	require.NoError(h, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	require.NoError(h, err)
	return string(text)
}

func (h *operatorFixture) requireHazards(kind ext.HazardKind, n int) {
	h.Helper()
	require.Contains(h, h.metricsText(), fmt.Sprintf("qiao_hazards_total{kind=%q} %d\n", kind, n))
}

// report sends one hazard from a new client.
func (h *operatorFixture) report(kind ext.HazardKind) {
	h.Helper()
	app, err := client.Open(h.Context(), client.Config{Addresses: []string{h.server.address}, ApplicationID: "shop"})
	require.NoError(h, err)
	hazard.Report(h.Context(), ext.Hazard{Kind: kind, XID: h.server.address + ":7"})
	require.NoError(h, app.Close(h.Context()))
}

func TestAWarningNeitherFailsTheDoctorNorFeedsTheAlert(t *testing.T) {
	t.Parallel()
	h := stockOnSQLite(t)
	h.report(ext.HazardUndecided)
	require.Contains(t, h.run("doctor"), "NOTE    hazard undecided-answer")
	metrics := h.metricsText()
	require.Contains(t, metrics, `qiao_hazard_warnings_total{kind="undecided-answer"} 1`)
	require.NotContains(t, metrics, `qiao_hazards_total{kind="undecided-answer"}`)
}

func TestTheDoctorIgnoresHazardsOnRequest(t *testing.T) {
	t.Parallel()
	h := stockOnSQLite(t)
	h.report(ext.HazardOrphan)
	h.failsWith("there are problems", "doctor")
	require.Contains(t, h.run("doctor", "--ignore-hazards", "orphan-branch"), "NOTE    hazard orphan-branch")
	h.report(ext.HazardLateWrite)
	h.failsWith("there are problems", "doctor", "--ignore-hazards", "orphan-branch")
	h.run("doctor", "--ignore-hazards", "orphan-branch,late-write")
	h.run("doctor", "--ignore-hazards", "all")
	h.failsWith("orphan-branch", "doctor", "--ignore-hazards", "orphans")
}

func TestHazardsOfAllNodesReachTheDoctor(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	leads, others := c.leader()
	for _, name := range []string{leads, others[0]} {
		h := &operatorFixture{T: t, server: c.running[name]}
		h.requireHazards(ext.HazardLateWrite, 0)
		app, err := client.Open(t.Context(), client.Config{Addresses: []string{h.server.address}, ApplicationID: "shop"})
		require.NoError(t, err)
		for range 100 {
			hazard.Report(t.Context(), ext.Hazard{Kind: ext.HazardLateWrite, XID: h.server.address + ":7", Cause: "late\x1b[2J\nok"})
		}
		require.NoError(t, app.Close(t.Context()))
		h.requireHazards(ext.HazardLateWrite, 100)
	}
	h := &operatorFixture{T: t, server: c.running[others[1]]}
	out := h.failsWith("there are problems", "doctor")
	require.Regexp(t, `PROBLEM hazard late-write: .*: 200 since .*\n.* shop .*:7: late.*ok\n`, out)
	require.Contains(t, out, ext.HazardLateWrite.Remedy())
	require.NotContains(t, out, "\x1b")
	var report struct{ Findings []doctor.Finding }
	require.NoError(t, json.Unmarshal([]byte(h.failsWith("", "doctor", "--json")), &report))
	require.True(t, slices.ContainsFunc(report.Findings, func(f doctor.Finding) bool { return len(f.Examples) == hazard.Examples }))
}

func TestAnOperatorDecidesOnAnUndoneRow(t *testing.T) {
	t.Parallel()
	h := stockOnSQLite(t)
	h.exec("ALTER TABLE stock ADD views INT")
	// sell takes 1 of the 100 items, lets a job outside the transaction write the row, and rolls back.
	sell := func(without client.Safeguard, item, job string, operate func(x string)) {
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{h.server.address}, ApplicationID: "stock", Without: without})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close(context.Background())) }()
		db, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: h.driver, DSN: h.dsn, CompareChangedOnly: true})
		require.NoError(t, err)
		defer db.Close()
		h.exec("INSERT INTO stock VALUES ('" + item + "', 100, 0)")
		var x string
		err = c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			x = xid.FromContext(ctx)
			_, err := db.ExecContext(ctx, "UPDATE stock SET amount = amount - 1 WHERE item = ?", item)
			require.NoError(t, err)
			h.exec("UPDATE stock SET " + job + " WHERE item = '" + item + "'")
			return errors.New("no money")
		})
		require.Equal(t, operate != nil, errors.Is(err, tm.ErrHeuristic), err)
		if operate != nil {
			operate(x)
		}
	}
	const none client.Safeguard = 0
	sell(none, "viewed", "views = 1", nil)
	sell(none, "by hand", "amount = 7", func(x string) {
		h.exec("UPDATE stock SET amount = 99 WHERE item = 'by hand'") // its value after the transaction
		h.run("tx", "retry", x, "--reason", "put back")
	})
	require.Equal(t, 100, h.amount("by hand"))
	h.requireHazards(ext.HazardAlreadyUndone, 0)

	keepTheJobsWrite := func(x string) {
		require.Contains(t, h.run("tx", "show", x), "amount before 100, after 99, found 100")
		h.failsWith("has not ended", "tx", "retry", x, "--reason", "too early")
		script := h.run("tx", "sql", "--amount", "amount")
		h.exec(script)
		h.run("tx", "retry", x, "--reason", "set aside")
		h.exec(script)
	}
	sell(client.CheckedCommits, "unchecked", "amount = amount + 1", keepTheJobsWrite)
	require.Equal(t, 101, h.amount("unchecked"))
	h.requireHazards(ext.HazardAlreadyUndone, 1)
	sell(none, "kept", "amount = amount + 1, views = 1", keepTheJobsWrite)
	require.Equal(t, 101, h.amount("kept"))
	sell(none, "right", "amount = 100", func(x string) {
		d := h.awaitStuck()
		offer := offered(&d, operator.Resolve)
		require.Nil(t, offer.Work, "without its undo record, the branch's other rows would stay changed")
		h.run(offerArguments(offer, "")...)
		require.Contains(t, h.run("tx", "show", x), "Rollbacked")
	})
	require.Equal(t, 100, h.amount("right"))
	h.requireHazards(ext.HazardAlreadyUndone, 3)
}

// The remaining tests are not parallel. A report finds its client by the address in the XID, and the servers of all tests
// advertise the same address. So a report could go to the client of another test.

func TestTheTimelineShowsACallWithoutAReceipt(t *testing.T) {
	h := stockOnSQLite(t)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{h.server.address}, ApplicationID: "orders"})
	require.NoError(t, err)
	service := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer service.Close()
	order := func(calls int, outcome error) (x string) {
		require.ErrorIs(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			x = xid.FromContext(ctx)
			for i := range calls {
				request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint(service.URL, "/take/", i), nil)
				require.NoError(t, err)
				answer, err := (&qiaohttp.Transport{Base: service.Client().Transport}).RoundTrip(request)
				require.NoError(t, err)
				require.NoError(t, answer.Body.Close())
			}
			return outcome
		}), outcome)
		return x
	}
	committed := order(40, nil) // exhausts the number of reports that are sampled for this route
	rolledBack := order(1, errors.New("declined"))
	require.NoError(t, c.Close(t.Context()))

	for _, x := range []string{committed, rolledBack} {
		eventuallyPrints(t, "/take/* has succeeded without a receipt", "tx", "show", x, "--server", h.server.address)
	}
	require.Contains(t, h.run("tx", "history", "--warning", "unverified-call"), rolledBack)
	require.NotContains(t, h.run("doctor"), "unverified-call")
	require.NotContains(t, h.metricsText(), `qiao_hazards_total{kind="unverified-call"}`)
	h.requireHazards(ext.HazardOther, 0)
}

func TestAHazardNamesItsOrder(t *testing.T) {
	h := stockOnSQLite(t)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{h.server.address}, ApplicationID: "stock"})
	require.NoError(t, err)
	db, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: h.driver, DSN: h.dsn})
	require.NoError(t, err)
	h.exec("INSERT INTO stock VALUES ('nail', 100)")
	var attempts []string
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{BusinessKey: "order-7", Retries: 1}, func(ctx context.Context) error {
		attempts = append(attempts, xid.FromContext(ctx))
		service := qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, err := db.ExecContext(r.Context(), "UPDATE stock SET amount = amount - 1 WHERE item = 'nail'")
			if err != nil || len(attempts) == 1 {
				w.WriteHeader(http.StatusConflict)
			}
		}), qiaohttp.Config{})
		server := httptest.NewServer(service)
		defer server.Close()
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL+"/take", nil)
		require.NoError(t, err)
		answer, err := (&qiaohttp.Transport{Base: server.Client().Transport}).RoundTrip(request)
		require.NoError(t, err)
		return answer.Body.Close()
	}))
	require.Len(t, attempts, 2)
	eventuallyPrints(t, "(ended)", "tx", "show", attempts[1], "--server", h.server.address)
	hazard.Report(t.Context(), ext.Hazard{Kind: ext.HazardRunningCall, XID: attempts[1], Call: "POST /pay"}) // like a service that does not know the business key
	require.NoError(t, errors.Join(db.Close(), c.Close(t.Context())))

	const subject = `business key: order-7; service: stock; call: POST \S+/take; table: stock; branch: \d+\n`
	out := h.run("doctor")
	require.Regexp(t, `NOTE +hazard refused-commit.*\n.*\n +`+subject, out)
	require.Regexp(t, `NOTE +hazard running-call.*\n.*\n +business key: order-7; service: stock; call: POST /pay\n`, out)
	require.Contains(t, h.metricsText(), `qiao_hazard_warnings_total{kind="running-call"} 1`)
	require.Regexp(t, `retried by +`+attempts[1]+`(?s:.*)`+subject+`(?s:.*)registered .*/take ← OFFENDING`, h.run("tx", "show", attempts[0]))
	require.Regexp(t, `retry of +`+attempts[0], h.run("tx", "show", attempts[1]))

	out = h.run("tx", "history", "--warning", "damage")
	require.Regexp(t, attempts[1]+`.*\n +warning running-call`, out)
	require.NotContains(t, out, attempts[0])
	h.failsWith("stored-reply", "tx", "history", "--warning", "some")
}

func TestAFollowerFindsTheKeyAndTheWarningOfAnother(t *testing.T) {
	c := startCluster(t)
	_, followers := c.leader()
	app, err := client.Open(t.Context(), client.Config{Addresses: []string{c.running[followers[0]].address}, ApplicationID: "shop"})
	require.NoError(t, err)
	defer app.Close(context.Background())
	tx, err := app.TM().Begin(t.Context(), tm.Options{BusinessKey: "order-7"})
	require.NoError(t, err)
	hazard.Report(t.Context(), ext.Hazard{Kind: ext.HazardStoredReply, XID: tx.XID()})
	asked := c.running[followers[1]].address
	eventuallyPrints(t, "business key: order-7", "doctor", "--server", asked)
	require.NoError(t, tx.Commit(t.Context()))
	eventuallyPrints(t, "order-7", "tx", "history", "--warning", "stored-reply", "--server", asked)
}
