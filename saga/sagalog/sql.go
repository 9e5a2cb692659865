package sagalog

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/placeholder"
)

// Config says where a SQL store is and who uses it.
type Config struct {
	// DB is a MySQL, MariaDB, PostgreSQL or SQLite database with the tables of
	// script/client/saga/db. The store keeps one connection of it for writing. Under
	// load it borrows more, as long as nobody waits for one.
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
	// Jackson: Java engines that share the tables read parameters with Jackson (client.rm.sagaJsonParser), not with
	// fastjson, their default.
	Jackson bool
	// Lease is how long a node counts as alive after its last heartbeat. Default 10 s.
	Lease time.Duration
}

func (c *Config) applyDefaults() error {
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
	limits  limits
	session session
	shape   shape
	// upsertsRows means that atOnce is rowUpsert, which also proves that the server has SKIP LOCKED.
	upsertsRows bool
	// slowReads counts the queries that have taken so long that they may be waiting for a connection.
	slowReads atomic.Int64
	// atOnce builds the single statement that writes a whole group. It is nil if the database has none.
	atOnce  oneStatement
	epochs  epochs
	entries chan *entry
	// adopted are the sagas that this node has taken over and not yet restarted.
	adopted adoptedSet
	orphans orphanSearch
	// reading and retrying are semaphores: for the queries of readers, and for writes that have met a lock.
	reading, retrying chan struct{}
	// doubts counts the writes that have returned with an unknown outcome, and settled those of them that the database
	// has certainly ended.
	doubts, settled atomic.Int64
	// canRun is that of AdoptOnly.
	canRun atomic.Pointer[func(context.Context, string) bool]
	// refused is that of AdoptExcept.
	refused atomic.Pointer[func(string) bool]
	// closed is nil in a store that only reads.
	closed  <-chan struct{}
	stop    context.CancelFunc
	stopped sync.WaitGroup
}

// maxReads bounds the concurrent queries, so that a recovery does not exhaust the database's connections when the pool
// has no limit.
const maxReads = 8

// openReader returns a store that can only read, and needs no Close.
func openReader(ctx context.Context, cfg Config) (*SQL, error) {
	if err := cfg.applyDefaults(); err != nil {
		return nil, err
	}
	s := &SQL{cfg: cfg, limits: unlimited, reading: make(chan struct{}, maxReads)}
	s.epochs.changing = newLock()
	s.adopted.changing = newLock()
	return s, s.probe(ctx)
}

// OpenSQL opens the log and takes the lease of cfg.Node. That fences off any older process with the same name.
func OpenSQL(ctx context.Context, cfg Config) (*SQL, error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if s.limits, err = s.readLimits(ctx); err != nil {
		return nil, err
	}
	s.session = s.chooseSession(ctx)
	s.shape, err = s.readShape(ctx)
	if err != nil {
		return nil, fmt.Errorf("saga log: read the keys and types of the tables: %w", err)
	}
	s.chooseOneStatement(ctx)
	if err := s.join(ctx); err != nil {
		return nil, fmt.Errorf("saga log: node %s: %w", s.cfg.Node, err)
	}
	s.entries = make(chan *entry, 4096)
	s.retrying = make(chan struct{}, 1)
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.closed = life.Done()
	s.stop = stop
	s.stopped.Go(func() { s.newDispatcher().run(life) })
	return s, nil
}

func (s *SQL) isClosed() bool {
	select {
	case <-s.closed:
		return true
	default:
		return false
	}
}

// whileOpen returns a context that also ends when the store is closed.
func (s *SQL) whileOpen(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-s.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// Location implements Local.
func (s *SQL) Location() *time.Location { return s.cfg.Location }

// Close implements Store. It waits a second at most for a database that does not answer.
func (s *SQL) Close() error {
	s.stop()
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
	return placeholder.Number(statement)
}

const timeLayout = "2006-01-02 15:04:05.000"

// NewID returns an id that sorts after those made before, in 26 characters: it
// suits seata_state_inst.id, whose rows are read in the order of their ids where
// their times are equal.
func NewID(now time.Time) string {
	var b [13]byte
	binary.BigEndian.PutUint64(b[:], uint64(now.UnixNano())) // finer than the times in the tables
	_, _ = rand.Read(b[8:])                                  // crypto/rand never fails
	return hex.EncodeToString(b[:])
}
