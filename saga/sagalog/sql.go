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

	"github.com/qiao-tx/qiao/internal/ownsql"
)

// Config specifies the database of a SQL store, and identifies the process that uses it.
type Config struct {
	// DB is a MySQL, MariaDB, PostgreSQL or SQLite database with the tables of script/client/saga/db. The store keeps
	// one of its connections for writing. Under load it borrows more connections, as long as no other user of the pool
	// has to wait for one. Open SQLite with journal_mode(WAL) and busy_timeout.
	DB *sql.DB
	// Node identifies this process among the processes that share the tables. It must stay the same after a restart,
	// and must differ from the names of all other running processes. A process that starts under the name of a running
	// process takes over from it.
	//
	// The default is the host name, which is sufficient if only one process per host uses the tables.
	Node string
	// TablePrefix is the prefix of the names of Seata's tables. The default is "seata_".
	TablePrefix string
	// Location is the time zone of the times in the tables. The default is time.Local, as in Java. All processes that
	// share the tables must use the same zone.
	Location *time.Location
	// Jackson makes the store write parameters in the format of Jackson. Set it if Java engines that share the tables
	// use Jackson (client.rm.sagaJsonParser) instead of their default, fastjson.
	Jackson bool
	// Lease is how long a node counts as alive after its last heartbeat. The default is 10 s.
	Lease time.Duration
}

// maxNodeBytes is the maximum length of Config.Node.
const maxNodeBytes = 64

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
		c.Node = host[:min(len(host), maxNodeBytes)]
	}
	if len(c.Node) > maxNodeBytes {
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

const (
	mysql      = ownsql.MySQL
	postgresql = ownsql.PostgreSQL
	sqlite     = ownsql.SQLite
)

// SQL is a Store that keeps the log in a relational database. Create it with [OpenSQL], and close it before closing the
// database.
//
// Several processes, called nodes, can share the tables. Each node owns the sagas that it runs, and renews a lease with
// heartbeats. When a node's lease expires, other nodes adopt its sagas. Concurrent writes are combined into one
// transaction.
type SQL struct {
	cfg     Config
	dialect ownsql.Dialect
	pool    *ownsql.Pool
	limits  limits
	session session
	traits  schemaTraits
	// collations has the collation of each MySQL column, by a name such as "i.id"; see tableAliases.
	collations map[string]string
	// upsertsRows is true if buildSingleStatement is rowUpsert, the variant for
	// MySQL. This also proves that the server supports SKIP LOCKED.
	upsertsRows bool
	// slowReads counts the queries that took longer than slowRead, and so may have been waiting for a connection.
	slowReads atomic.Int64
	// buildSingleStatement builds the single statement that makes a whole group of
	// concurrent writes. It is nil if the database does not support one.
	buildSingleStatement oneStatement
	epochs               epochs // the node's fencing token, which every write checks
	// entries passes write requests to the dispatcher, the goroutine that combines
	// them into groups.
	entries chan *entry
	// adopted holds the sagas that this node has taken over and not yet restarted.
	adopted adoptedSet
	orphans orphanSearch
	// readSemaphore limits the number of concurrent queries.
	readSemaphore chan struct{}
	// lockRetrySemaphore limits the number of writes that are being retried after a lock timeout.
	lockRetrySemaphore chan struct{}
	// unknownWrites counts the writes that have returned with an unknown outcome. settledWrites counts how many of
	// these writes can no longer commit late. See settleUnknownWrites.
	unknownWrites, settledWrites atomic.Int64
	// canRun reports whether this process has the code for a saga definition. It was
	// passed to AdoptOnly.
	canRun atomic.Pointer[func(context.Context, string) bool]
	// refused reports whether this process has already declined to run a saga. It
	// was passed to AdoptExcept.
	refused atomic.Pointer[func(string) bool]
	// closed is closed by Close. It is nil in a read-only store from openReader.
	closed <-chan struct{}
	// stop ends the dispatcher. goroutines counts the dispatcher's goroutine and the goroutines that close its spare
	// connections.
	stop       context.CancelFunc
	goroutines sync.WaitGroup
}

// maxReads limits the number of concurrent queries, so that a recovery does not exhaust the database's connections when
// the pool has no limit.
const maxReads = 8

// openReader returns a read-only store. It takes no lease and starts no dispatcher, so it need not be closed.
func openReader(ctx context.Context, cfg Config) (*SQL, error) {
	if err := cfg.applyDefaults(); err != nil {
		return nil, err
	}
	s := &SQL{cfg: cfg, limits: unlimited, readSemaphore: make(chan struct{}, maxReads)}
	s.epochs.changeLock = newContextMutex()
	s.adopted.changeLock = newContextMutex()
	if err := s.probe(ctx); err != nil {
		return nil, err
	}
	return s, s.readCollations(ctx)
}

// OpenSQL opens the log and takes the lease of cfg.Node. That fences off any older process with the same name.
func OpenSQL(ctx context.Context, cfg Config) (*SQL, error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	s.limits, err = s.readLimits(ctx)
	if err != nil {
		return nil, err
	}
	s.session = s.chooseSession(ctx)
	s.traits, err = s.readSchemaTraits(ctx)
	if err != nil {
		return nil, fmt.Errorf("saga log: read the keys and types of the tables: %w", err)
	}
	s.chooseOneStatement(ctx)
	if err := s.join(ctx); err != nil {
		return nil, fmt.Errorf("saga log: node %s: %w", s.cfg.Node, err)
	}
	s.entries = make(chan *entry, 4096)
	s.lockRetrySemaphore = make(chan struct{}, 1)
	storeCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.closed = storeCtx.Done()
	s.stop = stop
	s.goroutines.Go(func() { s.newDispatcher().run(storeCtx) })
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

// Close implements Store. It waits at most one second for a database that does not respond.
func (s *SQL) Close() error {
	s.stop()
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.goroutines.Wait()
	}()
	select {
	case <-done:
	case <-time.After(time.Second): // The dispatcher still discards its connections once the driver returns.
	}
	return nil
}

// probe detects the kind of database, and checks that the tables exist.
func (s *SQL) probe(ctx context.Context) error {
	var err error
	s.dialect, err = dialectOf(ctx, s.cfg.DB)
	if err != nil {
		return err
	}
	s.pool = &ownsql.Pool{DB: s.cfg.DB, Dialect: s.dialect}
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

// rewriteSQL adapts a statement to the database. It replaces {p} with the table prefix, and on PostgreSQL it replaces each ?
// with a numbered parameter such as $1.
func (s *SQL) rewriteSQL(statement string) string {
	return s.dialect.Rebind(strings.ReplaceAll(statement, "{p}", s.cfg.TablePrefix))
}

const timeLayout = "2006-01-02 15:04:05.000"

// NewID returns a unique id of 26 characters that sorts after the ids made for earlier times. This makes it suitable
// for seata_state_inst.id, because rows with equal timestamps are read in the order of their ids.
func NewID(now time.Time) string {
	var b [13]byte
	binary.BigEndian.PutUint64(b[:], uint64(now.UnixNano())) // more precise than the tables' timestamps
	_, _ = rand.Read(b[8:])                                  // crypto/rand never fails
	return hex.EncodeToString(b[:])
}
