package servertest_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/internal/inprocess"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

// recordSpans sets the global tracer provider only once, because the SDK's tracer keeps using the first provider.
var recordSpans = sync.OnceValue(func() *tracetest.SpanRecorder {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	return spans
})

type database struct {
	driver  string
	dialect datasource.Dialect
	dsn     func(testing.TB) string
}

// failedRollback is a test case. The statement inside runs in a global transaction, and the statements outside then
// interfere with its rollback.
type failedRollback struct {
	database
	inside  string
	outside []string
	// names is the text that the logs must still contain after redaction.
	names string
}

// Every value in the test's rows contains the word "private", so that a leak into a log is easy to detect.
func TestRowsValuesReachOperatorsButNoLog(t *testing.T) {
	sqlite := database{"sqlite", datasource.SQLite, testenv.SQLite}
	mariadb := database{"mysql", datasource.MySQL, testenv.MariaDB}
	postgres := database{"pgx", datasource.PostgreSQL, testenv.PostgreSQL}
	const update = "UPDATE person SET email = 'private-after' WHERE id = 'private-id'"
	for name, c := range map[string]failedRollback{
		"changed": {sqlite, update, []string{"UPDATE person SET email = 'private-found'"}, "table person, row [redacted], column email"},
		"deleted": {sqlite, update, []string{"DELETE FROM person"}, "table person, row [redacted]"},
		"undone":  {sqlite, update, []string{"UPDATE person SET email = 'private-before'"}, "already as they were"},
		"keyless": {mariadb, "INSERT INTO note VALUES ('private-note')", []string{"DELETE FROM note"}, "note, row [redacted]"},
		"taken": {mariadb, update, []string{"INSERT INTO person VALUES ('private-other', 'private-before')"},
			"Error 1062 (23000): [redacted] for key 'email'"},
		"raised": {postgres, update, []string{
			"CREATE FUNCTION refuse(v text) RETURNS bool LANGUAGE plpgsql AS $$BEGIN RAISE 'no %', v; END$$",
			"ALTER TABLE person ADD CHECK (refuse(email)) NOT VALID",
		}, "SQLSTATE P0001"},
	} {
		t.Run(name, c.check)
	}
}

func (c failedRollback) check(t *testing.T) {
	ctx, dsn := t.Context(), c.dsn(t)
	plain, err := sql.Open(c.driver, dsn)
	require.NoError(t, err)
	defer plain.Close()
	run := func(statements ...string) {
		for _, s := range statements {
			_, err := plain.ExecContext(ctx, s)
			require.NoError(t, err)
		}
	}
	run("CREATE TABLE person (id VARCHAR(20) NOT NULL PRIMARY KEY, email VARCHAR(40) UNIQUE)", "CREATE TABLE note (body VARCHAR(40))",
		"INSERT INTO person VALUES ('private-id', 'private-before')")
	require.NoError(t, datasource.CreateUndoTable(ctx, plain, c.dialect))

	var ofServer, ofService syncbuf.Buffer
	spans := recordSpans()
	spans.Reset()
	server, err := inprocess.Listen(ctx, &ofServer, inprocess.Hooks{Configure: func(cfg *coordinator.Config) { cfg.PollEvery = 10 * time.Millisecond }})
	require.NoError(t, err)
	defer server.Close()
	logger := slog.New(slog.NewTextHandler(&ofService, &slog.HandlerOptions{Level: slog.LevelDebug}))
	service, err := client.Open(ctx, client.Config{Addresses: []string{server.Address}, ApplicationID: "shop", Logger: logger})
	require.NoError(t, err)
	defer service.Close(context.Background())
	db, err := datasource.Open(ctx, service.RM(), datasource.Config{Driver: c.driver, DSN: dsn})
	require.NoError(t, err)
	defer db.Close()

	var x string
	require.Error(t, service.TM().Run(ctx, tm.Options{Name: "edit"}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		_, err := db.ExecContext(ctx, c.inside)
		require.NoError(t, err)
		run(c.outside...)
		return errors.New("give up")
	}))
	for _, log := range []*syncbuf.Buffer{&ofServer, &ofService} {
		require.Eventually(t, func() bool { return strings.Contains(log.String(), c.names) }, time.Minute, time.Millisecond)
		assert.Contains(t, log.String(), "table ")
		assert.NotContains(t, log.String(), "private")
	}
	require.NotEmpty(t, spans.Ended())
	for _, span := range spans.Ended() {
		assert.NotContains(t, fmt.Sprint(span.Status(), span.Attributes(), span.Events()), "private", span.Name())
	}

	api := operator.Client{Server: server.Address, HTTP: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}}
	require.Eventually(t, func() bool {
		details, _ := api.Transaction(ctx, x)
		overview, _ := api.Overview(ctx)
		shown, _ := json.Marshal([]any{details, overview.Hazards})
		return bytes.Contains(shown, []byte("private"))
	}, time.Minute, time.Millisecond, "operators see the values")
}
