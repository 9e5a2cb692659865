//go:build unix

package console_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

// dev/hazards.js inspects the hazards that real services report to a real server. The services' names and errors have
// no lower-case words, so any lower-case word on a Chinese page is an untranslated text of Qiao.
func TestHazardsInTheConsole(t *testing.T) {
	testenv.Integration(t)
	installTools(t)
	chromium := findBrowser(t)
	server := testenv.Qiao(t, "--disk-reserve-mib", "0") // otherwise a full disk would add a warning
	s := newShop(&world{T: t, address: server.Address(), driver: "pgx"})
	for i := range 20 {
		s.order(s.safe, fmt.Sprint("A-", i), s.call("/TAKE"))
	}
	repeated := func(ctx context.Context) error {
		return errors.Join(s.call("/LOSE")(ctx), s.call("/TAKE")(ctx))
	}
	attempt := 0
	retried := s.order(s.safe, "B-1", func(ctx context.Context) error {
		attempt++
		if attempt == 1 {
			return repeated(ctx)
		}
		return s.call("/TAKE")(ctx)
	})
	require.Len(t, retried, 2)
	seen := map[string]string{
		"refused": retried[0], "retry": retried[1],
		"damaged": s.order(s.lax, "B-2", repeated)[0],
		"revoked": s.order(s.safe, "B-3", s.call("/STREAM"))[0],
		"running": s.order(s.safe, "B-4", s.abandon)[0],
		"early":   s.order(s.lax, "B-5", s.call("/LATER"))[0],
		"late":    s.timedOut(),
		"saga":    s.compensated(),
		"failed":  s.order(s.safe, "C-1", func(ctx context.Context) error { return errors.Join(s.call("/LOSE")(ctx), errors.New("缺货")) })[0],
		"open":    s.stuck(repeated),
	}
	s.awaitHazards("early-reply", "orphan-branch", "refused-commit")
	answer, err := json.Marshal(seen)
	require.NoError(t, err)
	run(t, []string{"CONSOLE=http://" + s.address, "CHROMIUM=" + chromium, "SEEN=" + string(answer)}, "node", "--test", "dev/hazards.js")
}

// shop holds two order services, safe with all safeguards and lax without CheckedCommits, and the stock service that both call.
type shop struct {
	*world
	safe, lax *client.Client
	stock     *httptest.Server
	// entered receives a value each time the handler of /HANG starts.
	entered chan struct{}
}

func newShop(w *world) *shop {
	s := &shop{world: w, entered: make(chan struct{}, 1)}
	s.safe = s.open("ORDERS", 0 /* without */)
	s.lax = s.open("RETURNS", client.CheckedCommits)
	b := w.books("STOCK", testenv.PostgreSQL(w), schema.PostgreSQL)
	w.exec(b.plain, `CREATE TABLE "ITEMS" (id SERIAL PRIMARY KEY)`)
	db, err := datasource.Open(w.Context(), s.open("STOCK", 0 /* without */).RM(), datasource.Config{Driver: w.driver, DSN: b.dsn, ResourceID: "STOCK-DB"})
	require.NoError(w, err)
	s.stock = httptest.NewServer(qiaohttp.Middleware(s.handler(db), qiaohttp.Config{}))
	w.Cleanup(func() {
		s.stock.Close()
		assert.NoError(w, db.Close())
	})
	return s
}

func (s *shop) open(application string, without client.Safeguard) *client.Client {
	c, err := client.Open(s.Context(), client.Config{Addresses: []string{s.address}, ApplicationID: application, Without: without})
	require.NoError(s, err)
	s.Cleanup(func() { assert.NoError(s, c.Close(context.Background())) })
	return c
}

func (s *shop) handler(db *sql.DB) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		take := func() {
			_, err := db.ExecContext(r.Context(), `INSERT INTO "ITEMS" (id) VALUES (DEFAULT)`)
			assert.NoError(s, err)
		}
		switch r.URL.Path {
		case "/TAKE":
			take()
		case "/LOSE":
			take()
			w.WriteHeader(http.StatusBadGateway)
		case "/STREAM":
			take()
			assert.NoError(s, http.NewResponseController(w).Flush())
			assert.NoError(s, tm.Go(r.Context(), func(context.Context) error { return errors.New("缺货") }))
		case "/LATER":
			w.WriteHeader(http.StatusAccepted)
		case "/HANG":
			s.entered <- struct{}{}
			<-r.Context().Done()
		}
	}
}

// cleanEnds is a proxy that turns a broken reply into a complete one without trailers, as nginx does by default.
type cleanEnds struct{ http.RoundTripper }

func (p cleanEnds) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := p.RoundTripper.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	_, _ = io.Copy(io.Discard, answer.Body)
	return &http.Response{StatusCode: answer.StatusCode, Header: answer.Header, Body: http.NoBody, Request: r}, nil
}

// call returns a function that calls the stock service, and ignores the status of its reply.
func (s *shop) call(path string) func(context.Context) error {
	return func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, s.stock.URL+path, nil)
		if err != nil {
			return err
		}
		answer, err := (&qiaohttp.Transport{Base: cleanEnds{s.stock.Client().Transport}}).RoundTrip(request)
		if err != nil {
			return err
		}
		return answer.Body.Close()
	}
}

// abandon returns while one of its calls is still running, as a circuit breaker does after a timeout.
func (s *shop) abandon(ctx context.Context) error {
	go func() { _ = s.call("/HANG")(ctx) }()
	<-s.entered
	return s.call("/TAKE")(ctx)
}

// order runs fn in a global transaction, and returns the XIDs of its attempts. It ignores the error, because the
// outcomes are checked on the console's pages.
func (s *shop) order(c *client.Client, key string, fn func(context.Context) error) (attempts []string) {
	_ = c.TM().Run(s.Context(), tm.Options{Name: "下单", BusinessKey: key, Retries: 1}, func(ctx context.Context) error {
		attempts = append(attempts, xid.FromContext(ctx))
		return fn(ctx)
	})
	return attempts
}

func (s *shop) timedOut() (x string) {
	err := s.safe.TM().Run(s.Context(), tm.Options{Name: "下单", BusinessKey: "B-6", Timeout: 300 * time.Millisecond}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		<-ctx.Done()
		return nil
	})
	require.ErrorIs(s, err, tm.ErrTimedOut)
	return x
}

// stuck creates a transaction whose commit is refused, and whose rollback then waits for a resource that has no
// connected client.
func (s *shop) stuck(fn func(context.Context) error) (x string) {
	err := s.safe.TM().Run(s.Context(), tm.Options{Name: "下单", BusinessKey: "B-7"}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		_, err := s.safe.RM().RegisterBranch(ctx, rm.Registration{XID: x, Type: protocol.TypeTCC, ResourceID: "PAY"})
		return errors.Join(err, fn(ctx))
	})
	require.ErrorIs(s, err, tm.ErrMismatch)
	return x
}

func (s *shop) compensated() string {
	engine, err := saga.Open(s.Context(), saga.Config{Store: sagalog.NewMemory(), Coordinator: s.lax.Saga()})
	require.NoError(s, err)
	s.Cleanup(func() { assert.NoError(s, engine.Close(context.Background())) })
	trip := saga.Code("TRIP", "1", func(c *saga.Context, _ string) (string, error) {
		for _, step := range []string{"CAR", "HOTEL", "FLIGHT"} {
			_, err := saga.Step(c, step, func(context.Context) (string, error) {
				if step == "FLIGHT" {
					return "", errors.New("满员")
				}
				return "", nil
			}, func(context.Context, string) error { return nil })
			if err != nil {
				return "", err
			}
		}
		return "", nil
	})
	require.NoError(s, engine.Register(s.Context(), trip))
	started, err := trip.Start(s.Context(), engine, "", saga.StartOptions{BusinessKey: "B-8"})
	require.NoError(s, err)
	return started.ID
}

// awaitHazards waits for the reports that clients send in the background.
func (s *shop) awaitHazards(kinds ...string) {
	c := operator.Client{Server: s.address, HTTP: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}}
	require.EventuallyWithT(s, func(t *assert.CollectT) {
		o, err := c.Overview(s.Context())
		require.NoError(t, err)
		var reported []string
		for _, h := range o.Hazards {
			reported = append(reported, h.Kind)
		}
		require.Equal(t, kinds, reported)
	}, time.Minute, 20*time.Millisecond)
}
