package sidepool

import (
	"context"
	"database/sql/driver"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/postgres"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// slowServer is a fake database that delays each new connection and the reply to each statement. It serves as both the
// connector and the connection.
type slowServer struct {
	driver.Conn
	connect, answer time.Duration
}

func (s slowServer) Connect(ctx context.Context) (driver.Conn, error) {
	return s, sleep.For(ctx, s.connect)
}

func (s slowServer) ExecContext(ctx context.Context, query string, _ []driver.NamedValue) (driver.Result, error) {
	if query != postgres.New().Begin() {
		return driver.RowsAffected(0), nil
	}
	return driver.RowsAffected(0), sleep.For(ctx, s.answer)
}

func (slowServer) Driver() driver.Driver { return nil }
func (slowServer) Close() error          { return nil }

func onServer(t *testing.T, s slowServer, test func(t *testing.T, try func(time.Duration) error, p *Pool)) {
	synctest.Test(t, func(t *testing.T) {
		p := New(s, postgres.New(), Options{})
		defer time.Sleep(time.Hour) // let the timers of database/sql expire
		defer p.Close()
		test(t, func(timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			return p.Try(ctx, func(dialect.Session) error { return nil })
		}, p)
	})
}

func TestAnImpatientCallerDoesNotSuspendThePool(t *testing.T) {
	for _, s := range []slowServer{{connect: 60 * time.Millisecond}, {answer: 60 * time.Millisecond}} {
		onServer(t, s, func(t *testing.T, try func(time.Duration) error, _ *Pool) {
			require.ErrorIs(t, try(100*time.Millisecond), ErrUnavailable)
			assert.NoError(t, try(time.Minute))
		})
	}
}

func TestAServerWithoutSessionsSuspendsThePool(t *testing.T) {
	for _, s := range []slowServer{{connect: time.Hour}, {answer: time.Hour}} {
		onServer(t, s, func(t *testing.T, try func(time.Duration) error, p *Pool) {
			require.ErrorIs(t, try(time.Minute), ErrUnavailable)
			require.True(t, p.Suspended())
			time.Sleep(suspensionPeriod + time.Millisecond)
			require.False(t, p.Suspended())

			for range connectWait / (50 * time.Millisecond) {
				require.False(t, p.Suspended())
				require.ErrorIs(t, try(100*time.Millisecond), ErrUnavailable)
			}
			assert.True(t, p.Suspended(), "impatient callers must not go on losing half of their time")
		})
	}
}
