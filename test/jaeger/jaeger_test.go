//go:build linux

package jaeger

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/trace"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const version = "v1.70.0"

// patience is the timeout after which a hanging test fails.
const patience = time.Minute

// program returns the path of the Jaeger binary, and compiles it on first use. Jaeger is built in its own module, so
// that its own go.mod selects the library versions.
func program(t *testing.T) string {
	t.Helper()
	dir, err := testenv.Cached("jaeger", []byte(version), func(dir string) error {
		text, err := exec.Command("go", "mod", "download", "-json", "github.com/jaegertracing/jaeger@"+version).Output()
		if err != nil {
			return fmt.Errorf("%w: %s", err, text)
		}
		var module struct{ Dir string }
		if err := json.Unmarshal(text, &module); err != nil {
			return err
		}
		if out, err := exec.Command("go", "-C", module.Dir, "build", "-o", filepath.Join(dir, "jaeger"), "./cmd/all-in-one").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	require.NoError(t, err)
	return filepath.Join(dir, "jaeger")
}

// start starts Jaeger, and returns the addresses of its OTLP receiver and its query API.
func start(t *testing.T) (otlp, query string) {
	t.Helper()
	free := func() string { return testenv.FreeAddress(t) }
	otlp, query = free(), free()
	dir := t.TempDir()
	p := &child.Process{Name: "Jaeger", Address: query, Health: "/api/services", Log: filepath.Join(dir, "log"), Dir: dir, Command: []string{
		program(t), "--collector.otlp.http.host-port=" + otlp, "--collector.otlp.grpc.host-port=" + free(), "--query.http-server.host-port=" + query,
		"--query.grpc-server.host-port=" + free(), "--admin.http.host-port=" + free(), "--collector.grpc-server.host-port=" + free(),
		"--collector.http-server.host-port=" + free(),
	}}
	t.Cleanup(func() { assert.NoError(t, p.Kill()) })
	require.NoError(t, p.Start(t.Context()))
	return otlp, query
}

// span is a span as Jaeger's query API returns it.
type span struct {
	OperationName string
	Tags          []struct {
		Key   string
		Value any
	}
}

// shown fetches the spans of a trace from Jaeger's query API.
func shown(query, trace string) ([]span, error) {
	answer, err := http.Get("http://" + query + "/api/traces/" + trace)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	var found struct{ Data []struct{ Spans []span } }
	if err := json.NewDecoder(answer.Body).Decode(&found); err != nil || len(found.Data) != 1 {
		return nil, errors.Join(err, fmt.Errorf("%d traces", len(found.Data)))
	}
	return found.Data[0].Spans, nil
}

// database returns a data source for global transactions, on a database that has one account with a balance of 100.
func database(t *testing.T, c *client.Client) *sql.DB {
	t.Helper()
	dsn := "file:" + filepath.Join(t.TempDir(), "bank.db") + "?_pragma=busy_timeout(10000)"
	db, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	_, err = db.ExecContext(t.Context(), "CREATE TABLE account (owner TEXT PRIMARY KEY, balance INT); INSERT INTO account VALUES ('ann', 100)")
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, datasource.SQLite))
	require.NoError(t, db.Close())
	db, err = datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

// A request, its global transaction, the work of another service and phase two must all belong to one trace.
func TestOneTrace(t *testing.T) {
	otlp, query := start(t)
	exporter, err := otlptracehttp.New(t.Context(), otlptracehttp.WithEndpoint(otlp), otlptracehttp.WithInsecure())
	require.NoError(t, err)
	provider := trace.NewTracerProvider(trace.WithSyncer(exporter))
	t.Cleanup(func() { require.NoError(t, provider.Shutdown(context.Background())) })
	otel.SetTracerProvider(provider)

	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "bank"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	east, west := database(t, c), database(t, c)
	const move = "UPDATE account SET balance = balance + ? WHERE owner = 'ann'"
	var w3c propagation.TraceContext // propagates the trace at both ends, as otelhttp would
	service := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := west.ExecContext(w3c.Extract(r.Context(), propagation.HeaderCarrier(r.Header)), move, 70)
		assert.NoError(t, err)
	}), carry.Policy{}))
	t.Cleanup(service.Close)
	web := http.Client{Transport: &qiaohttp.Transport{}}

	ctx, request := otel.Tracer("test").Start(t.Context(), "POST /transfer")
	var x string
	require.NoError(t, c.TM().Run(ctx, tm.Options{Name: "transfer"}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		if _, err := east.ExecContext(ctx, move, -70); err != nil {
			return err
		}
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, service.URL, nil)
		if err != nil {
			return err
		}
		w3c.Inject(ctx, propagation.HeaderCarrier(r.Header))
		answer, err := web.Do(r)
		if err != nil {
			return err
		}
		return answer.Body.Close()
	}))
	request.End()

	want := []string{
		"POST /transfer", "global transaction transfer", "qiao begin", "qiao branch commit", "qiao branch commit",
		"qiao commit", "qiao register branch", "qiao register branch",
	}
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		spans, err := shown(query, request.SpanContext().TraceID().String())
		if !assert.NoError(t, err) {
			return
		}
		var names []string
		for _, s := range spans {
			names = append(names, s.OperationName)
			named := slices.ContainsFunc(s.Tags, func(tag struct {
				Key   string
				Value any
			}) bool {
				return tag.Key == "qiao.xid" && tag.Value == x
			})
			assert.Equal(t, !strings.HasPrefix(s.OperationName, "POST"), named, "%s has the attribute qiao.xid", s.OperationName)
		}
		slices.Sort(names)
		assert.Equal(t, want, names)
	}, patience, 20*time.Millisecond)
}
