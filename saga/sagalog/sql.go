package sagalog

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
)

// Config says where a SQL store is and who uses it.
type Config struct {
	// DB is a MySQL, MariaDB, PostgreSQL or SQLite database with the tables of
	// script/client/saga/db. The store keeps one connection of it for writing.
	// Open SQLite with journal_mode(WAL) and busy_timeout.
	DB *sql.DB
	// Node names this process among those that share the tables: equal after a
	// restart, different from all others that run at the same time. Default the
	// host's name, which does while one process a host uses the tables. A process
	// that starts under the name of a running one takes over from it.
	Node string
	// TablePrefix begins the names of Seata's tables. Default "seata_".
	TablePrefix string
	// Location is the time zone of the tables' times. Default time.Local, as in
	// Java; processes that share tables need the same.
	Location *time.Location
	// Jackson: engines of Java that share the tables read parameters with Jackson
	// (client.rm.sagaJsonParser), not with fastjson, their default.
	Jackson bool
	// Lease is how long a node is taken for alive after its last sign of life.
	// Default 10 s.
	Lease time.Duration
}

func (c *Config) complete() error {
	if c.DB == nil {
		return errors.New("saga log: Config.DB is missing")
	}
	if c.DB.Stats().MaxOpenConnections == 1 {
		return errors.New("saga log: Config.DB allows one connection; the store keeps one to write and needs another to read: SetMaxOpenConns(2) or more")
	}
	if c.Node == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("saga log: Config.Node is missing, and the host reports no name: %w", err)
		}
		c.Node = host[:min(len(host), 64)]
	}
	if len(c.Node) > 64 {
		return fmt.Errorf("saga log: Config.Node %q: want 64 bytes at most", c.Node)
	}
	if c.TablePrefix == "" {
		c.TablePrefix = "seata_"
	}
	if !regexp.MustCompile(`^[A-Za-z0-9_.]{0,64}$`).MatchString(c.TablePrefix) {
		return fmt.Errorf("saga log: Config.TablePrefix %q: want letters, digits and _", c.TablePrefix)
	}
	if c.Location == nil {
		c.Location = time.Local
	}
	if c.Lease == 0 {
		c.Lease = 10 * time.Second
	}
	if c.Lease < 0 {
		return fmt.Errorf("saga log: Config.Lease %v: want more than 0", c.Lease)
	}
	return nil
}

type dialect uint8

const (
	mysql dialect = iota
	postgresql
	sqlite
)

// SQL is a Store in a database. Close it before the database.
type SQL struct {
	cfg     Config
	dialect dialect
	room    room
	epoch   atomic.Int64
	// returns are the times of alive_until that Return has written and got no answer for.
	returns []int64
	entries chan *entry
	// pending: the database may still be at work on a commit that it did not answer for.
	pending atomic.Bool
	// able is that of AdoptOnly.
	able atomic.Pointer[func(context.Context, string) bool]
	// refused is that of AdoptExcept.
	refused atomic.Pointer[func(string) bool]
	stop    context.CancelFunc
	stopped sync.WaitGroup
	closing chan struct{}
	once    sync.Once
}

// OpenSQL joins the node to the tables. From then on an older process of the same
// node can write nothing more.
func OpenSQL(ctx context.Context, cfg Config) (*SQL, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	s := &SQL{cfg: cfg, entries: make(chan *entry, 4096), closing: make(chan struct{})}
	if err := s.probe(ctx); err != nil {
		return nil, err
	}
	var err error
	if s.room, err = s.measure(ctx); err != nil {
		return nil, err
	}
	if err := s.join(ctx); err != nil {
		return nil, fmt.Errorf("saga log: node %s: %w", cfg.Node, err)
	}
	work, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.stop = stop
	s.stopped.Add(2)
	go func() { defer s.stopped.Done(); s.writeAll(work) }()
	go func() { defer s.stopped.Done(); s.stayAlive(work) }()
	return s, nil
}

// Location implements Local.
func (s *SQL) Location() *time.Location { return s.cfg.Location }

// Close implements Store. It waits a second at most for a database that does not answer.
func (s *SQL) Close() error {
	s.once.Do(func() { close(s.closing); s.stop() })
	done := make(chan struct{})
	go func() { defer close(done); s.stopped.Wait() }()
	select {
	case <-done:
	case <-time.After(time.Second): // the writer discards its connection when the driver returns
	}
	return nil
}

// probe finds out which database it is and whether the tables are there.
func (s *SQL) probe(ctx context.Context) error {
	var err error
	if s.dialect, err = dialectOf(ctx, s.cfg.DB); err != nil {
		return err
	}
	for _, table := range []string{s.cfg.TablePrefix + "state_machine_inst", "qiao_saga_owner", "qiao_saga_node"} {
		rows, err := s.cfg.DB.QueryContext(ctx, "SELECT 1 FROM "+table+" WHERE 1 = 0")
		if err != nil {
			return fmt.Errorf("saga log: table %s: %w; create the tables with `qiao saga tables`, sagalog.CreateTables or a script of script/client/saga/db", table, err)
		}
		err = errors.Join(rows.Err(), rows.Close())
		if err != nil {
			return fmt.Errorf("saga log: table %s: %w", table, err)
		}
	}
	return nil
}

// q writes a statement for the database: {p} is the tables' prefix, ? a parameter.
func (s *SQL) q(statement string) string {
	statement = strings.ReplaceAll(statement, "{p}", s.cfg.TablePrefix)
	if s.dialect != postgresql {
		return statement
	}
	var b strings.Builder
	n := 0
	for _, part := range strings.SplitAfter(statement, "?") {
		if strings.HasSuffix(part, "?") {
			n++
			part = part[:len(part)-1] + "$" + strconv.Itoa(n)
		}
		b.WriteString(part)
	}
	return b.String()
}

const timeLayout = "2006-01-02 15:04:05.000"

// begin opens a transaction that will write.
func (s *SQL) begin() string {
	switch s.dialect {
	case sqlite:
		return "BEGIN IMMEDIATE"
	case mysql:
		return "START TRANSACTION"
	}
	return "BEGIN"
}

// inTx runs f in a transaction on a connection of its own.
func (s *SQL) inTx(ctx context.Context, f func(c *sql.Conn) error) error {
	c, err := s.cfg.DB.Conn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	err = s.onConn(ctx, c, f)
	if err != nil {
		discard(c)
	}
	return err
}

// onConn runs f in a transaction. After an error the connection may still be inside
// of it: the caller discards it.
func (s *SQL) onConn(ctx context.Context, c *sql.Conn, f func(c *sql.Conn) error) error {
	if _, err := c.ExecContext(ctx, s.begin()); err != nil {
		return err
	}
	if err := f(c); err != nil {
		_, undone := c.ExecContext(context.WithoutCancel(ctx), "ROLLBACK")
		return errors.Join(err, undone)
	}
	if _, err := c.ExecContext(ctx, "COMMIT"); err != nil {
		return fmt.Errorf("%w: %w", ErrUnanswered, err)
	}
	return nil
}

// discard keeps a connection that may be inside a transaction out of the pool.
func discard(c *sql.Conn) {
	_ = c.Raw(func(any) error { return driver.ErrBadConn })
}

// lock is what makes a SELECT wait for others that write the row.
func (s *SQL) lock() string {
	if s.dialect == sqlite { // has one writer only
		return ""
	}
	return " FOR UPDATE"
}

// join raises the node's epoch, which fences off an older process.
func (s *SQL) join(ctx context.Context) error {
	return s.enter(ctx, func(int64) error { return nil })
}

// takenOver is the alive_until of a node that another one has taken over from, until a process joins under its name.
const takenOver = 0

// Return implements Returning.
func (s *SQL) Return(ctx context.Context) error {
	err := s.enter(ctx, func(aliveUntil int64) error {
		if aliveUntil != takenOver && !slices.Contains(s.returns, aliveUntil) {
			return ErrFenced
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("saga log: node %s: %w", s.cfg.Node, err)
	}
	return nil
}

// enter begins an epoch of the node, if that may be with what its row says.
func (s *SQL) enter(ctx context.Context, may func(aliveUntil int64) error) error {
	var epoch, until int64
	err := s.inTx(ctx, func(c *sql.Conn) error {
		err := c.QueryRowContext(ctx, s.q("SELECT epoch, alive_until FROM qiao_saga_node WHERE node = ?"+s.lock()), s.cfg.Node).Scan(&epoch, &until)
		if errors.Is(err, sql.ErrNoRows) {
			// Purge may have deleted the row of a process that is only paused: begin beyond all earlier epochs.
			epoch, until = time.Now().UnixMilli(), s.aliveUntil()
			s.returns = append(s.returns, until)
			_, err = c.ExecContext(ctx, s.q("INSERT INTO qiao_saga_node (node, epoch, alive_until) VALUES (?, ?, ?)"), s.cfg.Node, epoch, until)
			return err
		}
		if err == nil {
			err = may(until)
		}
		if err != nil {
			return err
		}
		epoch, until = epoch+1, s.aliveUntil()
		s.returns = append(s.returns, until)
		_, err = c.ExecContext(ctx, s.q("UPDATE qiao_saga_node SET epoch = ?, alive_until = ? WHERE node = ?"), epoch, until, s.cfg.Node)
		return err
	})
	if err == nil {
		s.epoch.Store(epoch)
		s.returns = nil
	}
	return err
}

func (s *SQL) aliveUntil() int64 { return time.Now().Add(s.cfg.Lease).UnixMilli() }

// stayAlive renews the lease. If that fails the lease runs out, and another node
// may take over: the epoch then keeps this one from writing.
func (s *SQL) stayAlive(ctx context.Context) {
	ticker := time.NewTicker(s.cfg.Lease / 3)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			_ = s.submit(ctx, &entry{heartbeat: true, done: make(chan error, 1)})
		}
	}
}

// Adopt implements Store.
func (s *SQL) Adopt(ctx context.Context) ([]*machine.Log, error) {
	ids, err := s.adopt(ctx)
	if err != nil {
		return nil, fmt.Errorf("saga log: take over from nodes that have died: %w", err)
	}
	adopted, err := s.loadListed(ctx, ids, s.own)
	if err != nil {
		return nil, err
	}
	if ids, err = s.releasedByOthers(ctx); err != nil {
		return nil, err
	}
	released, err := s.loadListed(ctx, ids, s.releasedByOthers)
	return append(adopted, released...), err
}

// AdoptOnly implements Selective.
func (s *SQL) AdoptOnly(able func(ctx context.Context, definition string) bool) { s.able.Store(&able) }

// silent is another node whose lease has run out.
type silent struct {
	node  string
	until int64
}

// adopt gives silent nodes time for a sign of life: after a failure of the database, or where clocks differ, they may
// need no more.
func (s *SQL) adopt(ctx context.Context) (ids []string, err error) {
	var epoch int64
	err = s.cfg.DB.QueryRowContext(ctx, s.q("SELECT epoch FROM qiao_saga_node WHERE node = ?"), s.cfg.Node).Scan(&epoch)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return nil, err
	}
	if epoch != s.epoch.Load() {
		return nil, fmt.Errorf("node %s: %w", s.cfg.Node, ErrFenced)
	}
	nodes, err := s.silent(ctx)
	if err != nil {
		return nil, err
	}
	definitions := map[silent][]string{}
	for _, n := range nodes {
		all, err := texts(s.cfg.DB.QueryContext(ctx, s.q("SELECT DISTINCT i.machine_id FROM qiao_saga_owner o "+
			"JOIN {p}state_machine_inst i ON i.id = o.machine_inst_id WHERE o.node = ?"), n.node))
		if err != nil {
			return nil, err
		}
		if able := s.able.Load(); able != nil {
			all = slices.DeleteFunc(all, func(id string) bool { return !(*able)(ctx, id) })
		}
		if len(all) > 0 {
			definitions[n] = all
		}
	}
	if len(definitions) == 0 {
		return nil, nil
	}
	select {
	case <-time.After(s.cfg.Lease / 2):
	case <-s.closing:
		return nil, errClosed
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if nodes, err = s.silent(ctx); err != nil { // nodes that live would lock each other's rows in takeOver
		return nil, err
	}
	for _, n := range nodes {
		if len(definitions[n]) == 0 {
			continue
		}
		taken, err := s.takeOver(ctx, n, definitions[n])
		if err != nil {
			return nil, err
		}
		ids = append(ids, taken...)
	}
	return ids, nil
}

func (s *SQL) silent(ctx context.Context) (nodes []silent, err error) {
	rows, err := s.cfg.DB.QueryContext(ctx, s.q("SELECT node, alive_until FROM qiao_saga_node n WHERE alive_until < ? AND node <> ? "+
		"AND node NOT"+likePlaceholder+" AND EXISTS (SELECT 1 FROM qiao_saga_owner o WHERE o.node = n.node)"), time.Now().UnixMilli(), s.cfg.Node)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var n silent
		if err := rows.Scan(&n.node, &n.until); err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
	}
	return nodes, rows.Err()
}

// takeOver makes a node's instances of some definitions this one's, unless the node has given a sign of life.
func (s *SQL) takeOver(ctx context.Context, from silent, definitions []string) (ids []string, err error) {
	err = s.inTx(ctx, func(c *sql.Conn) error {
		if err := s.lockNode(ctx, c); err != nil {
			return err
		}
		now := time.Now().UnixMilli() // Purge reads from the epoch how long the node has been gone
		result, err := c.ExecContext(ctx, s.q("UPDATE qiao_saga_node SET epoch = CASE WHEN epoch < ? THEN ? ELSE epoch + 1 END, "+
			"alive_until = ? WHERE node = ? AND alive_until = ?"), now, now, takenOver, from.node, from.until)
		if err != nil {
			return err
		}
		if n, err := result.RowsAffected(); err != nil || n == 0 {
			return err
		}
		in, args := list(definitions)
		ids, err = texts(c.QueryContext(ctx, s.q("SELECT o.machine_inst_id FROM qiao_saga_owner o "+
			"JOIN {p}state_machine_inst i ON i.id = o.machine_inst_id WHERE o.node = ? AND i.machine_id IN "+in), append([]any{from.node}, args...)...))
		if err != nil {
			return err
		}
		return s.transfer(ctx, c, ids, from.node, s.cfg.Node)
	})
	return ids, err
}

// lockNode holds up this node's other writes until the transaction ends. It fails if the process is fenced off.
func (s *SQL) lockNode(ctx context.Context, c *sql.Conn) error {
	var epoch int64
	err := c.QueryRowContext(ctx, s.q("SELECT epoch FROM qiao_saga_node WHERE node = ?"+s.lock()), s.cfg.Node).Scan(&epoch)
	if errors.Is(err, sql.ErrNoRows) || err == nil && epoch != s.epoch.Load() {
		return fmt.Errorf("node %s: %w", s.cfg.Node, ErrFenced)
	}
	return err
}

// transfer gives instances of one node to another.
func (s *SQL) transfer(ctx context.Context, c *sql.Conn, ids []string, from, to string) error {
	for some := range slices.Chunk(ids, loadChunk) {
		in, args := list(some)
		if _, err := c.ExecContext(ctx, s.q("UPDATE qiao_saga_owner SET node = ? WHERE node = ? AND machine_inst_id IN "+in),
			append([]any{to, from}, args...)...); err != nil {
			return err
		}
	}
	return nil
}

// Interrupted implements Store. For a process that is fenced off there are none: another one runs them.
func (s *SQL) Interrupted(ctx context.Context) ([]*machine.Log, error) {
	ids, err := s.own(ctx)
	if err != nil {
		return nil, err
	}
	return s.loadListed(ctx, ids, s.own)
}

func (s *SQL) own(ctx context.Context) ([]string, error) {
	if err := s.settle(ctx); err != nil {
		return nil, err
	}
	ids, err := texts(s.cfg.DB.QueryContext(ctx, s.q("SELECT machine_inst_id FROM qiao_saga_owner WHERE node IN (?, ?) "+
		"AND EXISTS (SELECT 1 FROM qiao_saga_node WHERE node = ? AND epoch = ?)"), s.cfg.Node, s.placeholder(), s.cfg.Node, s.epoch.Load()))
	if err != nil {
		return nil, fmt.Errorf("saga log: interrupted instances: %w", err)
	}
	return ids, nil
}

// loadListed reads instances, except those that relist omits afterwards: with the times that another node has given them,
// they could be taken from it. Load tells what is wrong with one that cannot be read.
func (s *SQL) loadListed(ctx context.Context, ids []string, relist func(context.Context) ([]string, error)) ([]*machine.Log, error) {
	logs, err := s.loadAll(ctx, ids, true)
	if err != nil || len(logs) == 0 {
		return nil, err
	}
	own, err := relist(ctx)
	if err != nil {
		return nil, err
	}
	slices.Sort(own)
	return slices.DeleteFunc(logs, func(l *machine.Log) bool {
		_, found := slices.BinarySearch(own, l.Instance.ID)
		return !found
	}), nil
}

// NewID returns an id that sorts after those made before, in 26 characters: it
// suits seata_state_inst.id, whose rows are read in the order of their ids where
// their times are equal.
func NewID(now time.Time) string {
	var b [13]byte
	binary.BigEndian.PutUint64(b[:], uint64(now.UnixNano())) // finer than the times in the tables
	_, _ = rand.Read(b[8:])                                  // crypto/rand never fails
	return hex.EncodeToString(b[:])
}
