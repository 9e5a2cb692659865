//go:build unix

package commands

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// These are the results that a branch can have in phase two. The branch's argument, or its URL, selects the result.
const (
	succeeds = "succeeds"
	fails    = "fails"   // and is retried
	refuses  = "refuses" // and waits for an operator
)

// participantHandler serves the branches that are enlisted over HTTP.
func participantHandler() http.Handler {
	statuses := map[string]int{succeeds: http.StatusNoContent, fails: http.StatusInternalServerError, refuses: http.StatusConflict}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(statuses[strings.TrimPrefix(r.URL.Path, "/")])
	})
}

// action is a TCC resource. The string is its ID.
type action string

func (a action) ID() string                    { return string(a) }
func (action) BranchType() protocol.BranchType { return protocol.TypeTCC }

func (action) Commit(_ context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	switch b.ApplicationData {
	case fails:
		return protocol.BranchPhaseTwoCommitFailedRetryable, io.ErrUnexpectedEOF
	case refuses:
		return protocol.BranchPhaseTwoCommitFailedUnretryable, io.ErrUnexpectedEOF
	}
	return protocol.BranchPhaseTwoCommitted, nil
}

func (action) Rollback(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoRollbacked, nil
}

func (s *scenario) startServices() {
	s.shop = s.connect("shop")
	s.stock = s.connect("stock")
	require.NoError(s.t, s.stock.RM().RegisterResource(s.t.Context(), action("pay")))
	cfg := datasource.Config{Driver: "sqlite", DSN: filepath.Join(s.dir, "stock.db"), ResourceID: "stock-db"}
	db, err := datasource.Open(s.t.Context(), s.stock.RM(), cfg)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, db.Close()) })
	s.db = db
}

func (s *scenario) stopServices() {
	require.NoError(s.t, s.db.Close())
	s.disconnect(s.shop, "shop")
	s.disconnect(s.stock, "stock")
}

func (s *scenario) connect(application string) *client.Client {
	c, err := client.Open(s.t.Context(), client.Config{
		Addresses: []string{s.server}, ApplicationID: application, Logger: slog.New(slog.DiscardHandler),
	})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { closeNow(c) })
	return c
}

// closeNow closes a client without waiting for its open transactions.
func closeNow(c *client.Client) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = c.Close(ended) // Close returns the context's error
}

// begin begins a transaction of the shop. Its XID gets the label <name>.
func (s *scenario) begin(name string, timeout time.Duration) *tm.Tx {
	tx, err := s.shop.TM().Begin(s.t.Context(), tm.Options{Name: "placeOrder", BusinessKey: "order-" + name, Timeout: timeout})
	require.NoError(s.t, err)
	s.ids["<"+name+">"] = tx.XID()
	time.Sleep(time.Millisecond) // Lists are sorted by the millisecond of the begin.
	return tx
}

// takeStock adds an AT branch that changes one row.
func (s *scenario) takeStock(x string, row int) {
	_, err := s.db.ExecContext(xid.NewContext(s.t.Context(), x), "UPDATE stock SET n = n - 1 WHERE id = ?", row)
	require.NoError(s.t, err)
}

// try adds a TCC branch.
func (s *scenario) try(x string, service *client.Client, a action, outcome string) {
	_, err := service.RM().RegisterBranch(s.t.Context(), rm.Registration{XID: x, Type: a.BranchType(), ResourceID: a.ID(), ApplicationData: outcome})
	require.NoError(s.t, err)
}

// overHTTP runs a transaction through the HTTP API. The shop begins it, the given application enlists a branch, and the
// shop sends the decision.
func (s *scenario) overHTTP(name, application, outcome, decision string) {
	post := func(application, path string, body map[string]any) (x string) {
		text, err := json.Marshal(body)
		require.NoError(s.t, err)
		url := "http://" + s.server + "/api/v2/transactions" + path
		request, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, url, strings.NewReader(string(text)))
		require.NoError(s.t, err)
		request.Header = http.Header{"Content-Type": {"application/json"}, "Qiao-Application": {application}, "Idempotency-Key": {name}}
		response, err := http.DefaultClient.Do(request)
		require.NoError(s.t, err)
		defer response.Body.Close()
		var answer struct{ XID, Message string }
		require.NoError(s.t, json.NewDecoder(response.Body).Decode(&answer))
		require.Less(s.t, response.StatusCode, 300, "%s: %s", url, answer.Message)
		return answer.XID
	}
	x := post("shop", "", map[string]any{"name": "place-order", "businessKey": "order-" + name, "timeoutMillis": never.Milliseconds()})
	s.ids["<"+name+">"] = x
	url := s.participant + "/" + outcome
	post(application, "/"+x+"/branches", map[string]any{"action": "take-stock", "confirm": url, "cancel": url, "body": map[string]int{"lamps": 2}})
	post("shop", "/"+x+"/"+decision, map[string]any{})
}
