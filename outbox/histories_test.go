package outbox

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/datasource"
)

var histories = flag.Int("histories", 60, "how many random histories of an outbox to try")

// The possible outcomes of a global transaction.
const (
	undecided = iota
	committed
	rolledBack
)

// writtenMessage is the test's record of a message that a history has written.
type writtenMessage struct {
	key, writer string
	delivered   bool
}

// world simulates an outbox, the global transactions that write to it, and its relays. The test controls the relays'
// clock.
type world struct {
	t      *testing.T
	random *rand.Rand
	out    *Outbox
	now    time.Time
	relays []*Relay
	// outcomes holds the outcome of each global transaction, by XID. messages holds the messages in the order of
	// writing; a message's ID is its index.
	outcomes map[string]int
	messages []*writtenMessage
	// inSend is true while one relay is paused inside Send and the other relays run. They must not pause in the same
	// way.
	inSend bool
	// reliable is true if the broker accepts every message and no relay dies.
	reliable bool
	// kill holds, for each relay that is running a round, a function that simulates the death of its process.
	kill map[*Relay]context.CancelFunc
}

// historyLease is so long that no timer of a lease fires during a test.
const historyLease = time.Hour

func newWorld(t *testing.T, seed uint64) *world {
	db, err := sql.Open("sqlite", ":memory:")
	require.NoError(t, err)
	db.SetMaxOpenConns(1) // each connection would have its own in-memory database
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, datasource.SQLite))
	require.NoError(t, CreateTables(t.Context(), db, "sqlite"))
	out, err := Open(t.Context(), db, "sqlite")
	require.NoError(t, err)
	w := &world{t: t, random: rand.New(rand.NewPCG(seed, 0)), out: out, now: time.Unix(1e9, 0), outcomes: map[string]int{"": committed}, kill: map[*Relay]context.CancelFunc{}}
	for range 3 {
		w.relays = append(w.relays, w.newRelay())
	}
	return w
}

func (w *world) execute(statement string, args ...any) {
	w.t.Helper()
	_, err := w.out.pool.DB.ExecContext(w.t.Context(), statement, args...)
	require.NoError(w.t, err, statement)
}

// write simulates a local transaction as AT commits it: it inserts messages and an undo record together.
func (w *world) write() {
	writer := ""
	switch w.random.IntN(4) {
	case 0: // outside of global transactions
	case 1: // another branch of an undecided global transaction
		for x, outcome := range w.outcomes {
			if outcome == undecided && (writer == "" || x < writer) {
				writer = x
			}
		}
	default:
		writer = fmt.Sprintf("tc:8091:%d", len(w.outcomes))
		w.outcomes[writer] = undecided
	}
	w.execute("BEGIN")
	for range 1 + w.random.IntN(3) {
		m := &writtenMessage{key: []string{"", "a", "b"}[w.random.IntN(3)], writer: writer}
		w.execute("INSERT INTO qiao_outbox (message_id, xid, topic, ordering_key, headers, body, created) VALUES (?, ?, ?, ?, '{}', x'00', 0)",
			fmt.Sprint(len(w.messages)), writer, fmt.Sprint(w.random.IntN(3)), m.key)
		w.messages = append(w.messages, m)
	}
	if writer != "" {
		w.execute("INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified) VALUES (?, ?, '', x'00', 0, '', '')",
			len(w.messages), writer)
	}
	w.execute("COMMIT")
}

// decide commits or rolls back a global transaction. After a commit, its messages count as committed at once, although
// its undo records may be deleted only later, as phase two reaches them.
func (w *world) decide() {
	for i := range len(w.outcomes) {
		x := fmt.Sprintf("tc:8091:%d", i)
		if outcome, known := w.outcomes[x]; !known || outcome != undecided {
			continue
		}
		if w.random.IntN(2) == 0 {
			w.outcomes[x] = committed
			w.execute("DELETE FROM undo_log WHERE xid = ? AND branch_id % 2 = 0", x)
			w.turn()
			w.execute("DELETE FROM undo_log WHERE xid = ?", x)
			return
		}
		w.outcomes[x] = rolledBack
		w.execute("BEGIN")
		w.execute("DELETE FROM qiao_outbox WHERE xid = ?", x)
		w.execute("DELETE FROM undo_log WHERE xid = ?", x)
		w.execute("COMMIT")
		return
	}
}

var errBroker = errors.New("the broker does not answer")

// newRelay returns a relay whose process may die at any step. The test simulates that by canceling the relay's context,
// which cuts it off from the database, and then replaces the relay.
func (w *world) newRelay() *Relay {
	var r *Relay
	r, err := newRelay(w.out, RelayConfig{
		Batch: 4, Lease: historyLease, Logger: slog.New(slog.DiscardHandler),
		Send: func(ctx context.Context, messages []Message) error { return w.send(r, messages) },
	}, func() time.Time { return w.now })
	require.NoError(w.t, err)
	r.minSnapshotRows = 6
	return r
}

// turn lets a random relay run one round, unless a relay is paused inside Send.
func (w *world) turn() {
	if w.inSend {
		return
	}
	i := w.random.IntN(len(w.relays))
	w.round(i)
}

func (w *world) round(i int) {
	r := w.relays[i]
	ctx, kill := context.WithCancel(w.t.Context())
	defer kill()
	w.kill[r] = kill
	defer delete(w.kill, r)
	_, err := r.round(ctx)
	if ctx.Err() != nil {
		w.relays[i] = w.newRelay()
		return
	}
	require.NoError(w.t, err)
}

// send simulates the broker. At random it accepts only some of the messages, kills the relay, or pauses the relay.
func (w *world) send(r *Relay, messages []Message) error {
	taken := len(messages)
	fate := w.random.IntN(8)
	if fate < 4 && !w.reliable {
		taken = w.random.IntN(len(messages) + 1)
	}
	for i, m := range messages[:taken] {
		if i == 1 && fate == 7 && !w.inSend && !w.reliable { // this relay pauses while the other relays run
			w.inSend = true
			w.now = w.now.Add(2 * historyLease)
			for j, other := range w.relays {
				if other != r {
					w.round(j)
					w.now = w.now.Add(2 * historyLease)
					w.round(j)
				}
			}
			w.inSend = false
		}
		w.deliver(m)
	}
	if fate < 3 && !w.reliable {
		w.kill[r]()
		return nil
	}
	if taken < len(messages) {
		return errBroker
	}
	return nil
}

// deliver checks a message as a consumer would see it: its transaction has committed, and it has not overtaken an
// earlier message with its key.
func (w *world) deliver(m Message) {
	var n int
	_, err := fmt.Sscan(m.ID, &n)
	require.NoError(w.t, err)
	this := w.messages[n]
	require.Equal(w.t, committed, w.outcomes[this.writer], "message %d was sent, and its transaction has not committed", n)
	for i, earlier := range w.messages[:n] {
		if !this.delivered && this.key != "" && earlier.key == this.key && !earlier.delivered {
			require.Equal(w.t, rolledBack, w.outcomes[earlier.writer], "message %d overtook message %d", n, i)
		}
	}
	this.delivered = true
}

// Relays die or pause, and the broker fails, at random. Even so, a message must be sent if and only if its transaction
// has committed, never before the commit, and only after the earlier messages with its key.
func TestHistories(t *testing.T) {
	for seed := range uint64(*histories) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, seed)
			for range 60 {
				switch w.random.IntN(6) {
				case 0:
					w.write()
				case 1:
					w.decide()
				case 2:
					w.now = w.now.Add(time.Duration(w.random.Int64N(int64(historyLease))) >> w.random.IntN(16))
				default:
					w.turn()
				}
			}
			w.reliable = true
			for range w.outcomes {
				w.decide()
			}
			for range 10 * (len(w.messages) + len(w.relays)) {
				w.now = w.now.Add(historyLease)
				w.turn()
			}
			for n, m := range w.messages {
				require.Equal(t, w.outcomes[m.writer] == committed, m.delivered, "message %d", n)
			}
			backlog, err := w.out.Backlog(t.Context())
			require.NoError(t, err)
			require.Equal(t, Backlog{}, backlog)
		})
	}
}
