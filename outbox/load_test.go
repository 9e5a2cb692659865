package outbox_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/outbox"
)

var load = flag.Int("load", 15, "transactions of each writer in the test under load")

// count increments a counter and puts a message with its new value, in one local transaction.
func (p *testDatabase) count(ctx context.Context, counter int, commit bool) error {
	tx, err := p.plain.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	var n string
	_, err = tx.ExecContext(ctx, fmt.Sprint("UPDATE counters SET n = n + 1 WHERE id = ", counter))
	err = errors.Join(err, tx.QueryRowContext(ctx, fmt.Sprint("SELECT n FROM counters WHERE id = ", counter)).Scan(&n))
	err = errors.Join(err, p.out.Put(ctx, tx, outbox.Message{Topic: "t", Key: fmt.Sprint(counter), Body: []byte(n)}))
	if err != nil || !commit {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

// Eight writers share four keys while another transaction stays open. Each committed message must arrive once, and in
// order.
func TestTwoRelaysUnderLoad(t *testing.T) {
	for name, on := range databases {
		t.Run(name, func(t *testing.T) {
			p := newTestDatabase(t, on.driver, on.dsn(t))
			p.plain.SetMaxIdleConns(12)
			for _, statement := range []string{
				"CREATE TABLE counters (id INT PRIMARY KEY, n INT)", "INSERT INTO counters VALUES (0, 0), (1, 0), (2, 0), (3, 0)",
			} {
				_, err := p.plain.ExecContext(t.Context(), statement)
				require.NoError(t, err)
			}
			if on.driver != "sqlite" { // SQLite allows only one writer at a time
				open, err := p.plain.BeginTx(t.Context(), nil)
				require.NoError(t, err)
				defer func() { require.NoError(t, open.Rollback()) }()
				require.NoError(t, p.out.Put(t.Context(), open, outbox.Message{Topic: "t"}))
			}
			sent := make(chan outbox.Message, 16**load)
			for range 2 {
				relay, err := outbox.StartRelay(p.out, outbox.RelayConfig{Poll: 5 * time.Millisecond, Lease: testTimeout,
					Send: func(_ context.Context, messages []outbox.Message) error {
						for _, m := range messages {
							sent <- m
						}
						return nil
					}})
				require.NoError(t, err)
				defer relay.Close()
			}
			var writers sync.WaitGroup
			defer writers.Wait()
			for w := range 8 {
				writers.Go(func() {
					for i := range *load {
						assert.NoError(t, p.count(t.Context(), (w+i)%4, w > 0))
					}
				})
			}
			counts := map[string]int{}
			for range 7 * *load {
				m := next(t, sent)
				counts[m.Key]++
				require.Equal(t, fmt.Sprint(counts[m.Key]), string(m.Body))
			}
		})
	}
}
