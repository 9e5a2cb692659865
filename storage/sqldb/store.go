package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// Config says where the database is.
type Config struct {
	// Type is mysql (MySQL 8), mariadb or postgresql.
	Type string
	// DSN is that of go-sql-driver/mysql, or a URL or DSN of libpq.
	DSN string
	// CreateTables has missing tables created (script/server/db). Otherwise they
	// must be there.
	CreateTables bool
	// Existing refuses a database without Seata's tables, of which CreateTables would make an empty store.
	Existing bool
	// Connections bounds those for reading; one more writes. Default 8.
	Connections int
	// Timeout bounds one SQL transaction. Default 10 s.
	Timeout time.Duration
	// PasswordNow, when not nil, tells the password for each new connection, in place of the DSN's.
	PasswordNow func() string
	// Address is host:port, where clients and the other nodes reach this one.
	Address string
	// Lease is how long a node that is not heard of keeps its worker id and its
	// share of the due work. Default 6 s.
	Lease time.Duration
	// Logger is told what nobody gets as an error. Default: nothing is told.
	Logger *slog.Logger

	// watch is how often it looks for Java coordinators. Default 1 s.
	watch time.Duration
	// javaMemory and holdTime are for tests in which nothing ends by itself. The defaults are the constants of these names.
	javaMemory, holdTime time.Duration
}

// Store implements storage.Store on a database that other coordinators may use at
// the same time.
type Store struct {
	dialect *dialect
	db      *sql.DB
	timeout time.Duration
	logger  *slog.Logger
	// connections are kept open.
	connections int
	widths      widths
	indexes     lockIndexes
	// rowKeys is how lock_table.row_key is compared.
	rowKeys comparison
	// ascii: qiao_global.evidence takes no other text.
	ascii bool
	// lossy are settings of the database that it lacks to keep what it acknowledges, or "".
	lossy string
	// splits: reads are answered by a server that takes no writes.
	splits bool
	// pooled: each transaction has another session of the database.
	pooled bool
	// packet is how many bytes a statement has at most; 0: any.
	packet int64
	node   *node

	queue   *shared.Queue[request]
	cache   *recordCache
	blocked lockTimeouts
	damages *shared.Damages
	writing sync.WaitGroup
	holding sync.WaitGroup
	counts  shared.Counts
	tries   atomic.Uint64 // SQL transactions, those that were undone as well
	purged  atomic.Int64
	reached atomic.Pointer[dueTransaction] // where listLaterDue has ended
	doubted atomic.Int64                   // the mark of the latest commit if nobody has acknowledged that, or 0: see confirmed

	ending  <-chan struct{} // closed by end when nothing is to be waited for any more
	end     context.CancelFunc
	closed  atomic.Bool
	closing sync.Once
	err     error
}

var _ storage.Shared = (*Store)(nil)

// ErrConfig reports a Config that cannot work, or a database without the tables.
var ErrConfig = shared.ErrConfig

// Open connects to the database and checks its tables. The errors name the table or
// the setting.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	d := dialects[cfg.Type]
	if d == nil {
		return nil, fmt.Errorf("%w: type %q is not known; write mysql, mariadb or postgresql", ErrConfig, cfg.Type)
	}
	if cfg.Connections == 0 {
		cfg.Connections = 8
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = 10 * time.Second
	}
	if cfg.Lease == 0 {
		cfg.Lease = 6 * time.Second
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	db, err := d.open(cfg.DSN, cfg.Timeout, cfg.PasswordNow)
	if err != nil {
		return nil, fmt.Errorf("%w: the DSN: %w", ErrConfig, err)
	}
	db.SetMaxOpenConns(cfg.Connections + 1)
	db.SetMaxIdleConns(cfg.Connections + 1)
	db.SetConnMaxIdleTime(idleConnection)
	s := &Store{dialect: d, db: db, timeout: cfg.Timeout, logger: cfg.Logger, connections: cfg.Connections + 1, queue: shared.NewQueue(limits), blocked: newLockTimeouts(), damages: shared.NewDamages(cfg.Logger)}
	s.cache = &recordCache{records: make(map[string]*record), foreign: func() bool { return s.node.java.present() }}
	if err := s.prepare(ctx, cfg); err != nil {
		return nil, errors.Join(d.explain(err), db.Close())
	}
	life, end := context.WithCancel(context.Background())
	s.ending, s.end = life.Done(), end
	s.writing.Go(func() { s.queue.Serve((&writer{s: s}).write) })
	s.holding.Go(func() { s.node.Hold(life) })
	s.holding.Go(func() { s.node.watch(life, cmp.Or(cfg.watch, time.Second)) })
	return s, nil
}

// prepare connects, looks at the tables and takes a worker id.
func (s *Store) prepare(ctx context.Context, cfg Config) (err error) {
	first, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	if err := s.db.PingContext(first); err != nil {
		return fmt.Errorf("%w: connect: %w", ErrConfig, err)
	}
	if s.widths, err = prepareTables(ctx, s.db, s.dialect, &cfg); err != nil {
		return err
	}
	if s.ascii, err = evidenceIsASCII(ctx, s.db, s.dialect, cfg.CreateTables); err != nil {
		return err
	}
	if err := s.probe(ctx); err != nil {
		return err
	}
	s.node, err = s.join(ctx, cfg)
	return err
}

// probe asks the database what it cannot be told.
func (s *Store) probe(ctx context.Context) (err error) {
	var galera bool
	if s.dialect.galera != "" {
		if err := s.readSetting(ctx, s.dialect.galera, &galera); err != nil {
			return err
		}
	}
	if galera {
		d := *s.dialect
		d.scripts, d.alone = false, true
		s.dialect = &d
	}
	if err := s.readSetting(ctx, s.dialect.lossy, &s.lossy); err != nil {
		return err
	}
	for i := 0; i < 8 && !s.splits; i++ { // a proxy may choose another server each time
		if err := s.readSetting(ctx, s.dialect.replica, &s.splits); err != nil {
			return err
		}
	}
	if s.indexes, err = findLockIndexes(ctx, s.db, s.dialect); err != nil {
		return err
	}
	if s.pooled, err = isPooled(ctx, s.db, s.dialect, s.timeout); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if s.rowKeys, err = s.widths.compares(ctx, s.db, s.dialect); err != nil || s.dialect.packet == "" {
		return err
	}
	err = query(ctx, s.db, s.dialect.statement(s.dialect.packet), func(rows *sql.Rows) error { return rows.Scan(&s.packet) })
	if err != nil {
		return fmt.Errorf("%w: how long a statement may be: %w", ErrConfig, err)
	}
	if s.packet < minPacket {
		return fmt.Errorf("%w: max_allowed_packet is %d; set it to %d or more", ErrConfig, s.packet, int64(minPacket))
	}
	return nil
}

// readSetting scans the answer to a query for a server setting into dest. If the server lacks the setting or refuses the
// query, dest is unchanged. Only a transient failure is an error.
func (s *Store) readSetting(ctx context.Context, text string, dest any) error {
	err := query(ctx, s.db, s.dialect.statement(text), func(rows *sql.Rows) error { return rows.Scan(dest) })
	if sqlerr.Transient(err) {
		return fmt.Errorf("%w: read the server's settings: %w", ErrConfig, err)
	}
	return nil
}

// Warning reports what of the database should be changed, or nothing.
func (s *Store) Warning() string {
	warnings := []string{s.rowKeys.warning()}
	if s.lossy != "" {
		warnings = append(warnings, "when its machine fails, the database loses the latest steps that it has acknowledged: set "+s.lossy+" there")
	}
	if s.splits {
		warnings = append(warnings, "a read-only server answers reads, so they may be stale: either a proxy sends them to a replica, "+
			"or this user may write to a replica; point store.db.url at the primary only")
	}
	if s.pooled {
		warnings = append(warnings, "a connection pooler such as PgBouncer gives each transaction another session of the database: waits for locks are not bounded, "+
			"and the store's settings reach sessions of other programs; set pool_mode to session for this database")
	}
	if s.ascii && s.dialect.widen != "" {
		warnings = append(warnings, "the column qiao_global.evidence, which has the texts of errors, takes only ASCII: other characters are written as \\u escapes. "+s.dialect.widen)
	}
	return strings.Join(slices.DeleteFunc(warnings, func(w string) bool { return w == "" }), "; ")
}

// exec runs one statement by itself and tells how many rows it changed or found.
func (s *Store) exec(ctx context.Context, st *statement) (int64, error) {
	result, err := st.exec(ctx, s.db)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// closeIdleConnections closes those that nobody uses.
func (s *Store) closeIdleConnections() {
	s.db.SetMaxIdleConns(0)
	s.db.SetMaxIdleConns(s.connections)
}

// open reports why nothing can be asked now, or nil.
func (s *Store) open(ctx context.Context) error {
	if s.closed.Load() {
		return storage.ErrClosed
	}
	return cmp.Or(ctx.Err(), s.node.checkReachable())
}

// Apply implements storage.Store.
func (s *Store) Apply(ctx context.Context, b *storage.Batch) error {
	return shared.Apply(ctx, b, s.Submit)
}

// Submit implements storage.Store.
func (s *Store) Submit(b *storage.Batch, done func(error)) error {
	if s.closed.Load() {
		return storage.ErrClosed
	}
	if err := errors.Join(s.node.checkWritable(), s.widths.check(b), s.fitsPacket(b)); err != nil {
		return err
	}
	return s.queue.Put(request{batch: b, done: done, since: time.Now()})
}

// ReadsAtOnce implements storage.Store.
func (s *Store) ReadsAtOnce() bool { return false }

// Behind is how long the store needs for the Batches beyond those that it takes next.
func (s *Store) Behind() time.Duration { return s.queue.Behind() }

// Close implements storage.Store. It may be called again.
func (s *Store) Close() error {
	s.closing.Do(func() {
		s.closed.Store(true)
		s.queue.Close()
		s.writing.Wait()
		s.end()
		s.holding.Wait()
		ctx, cancel := context.WithTimeout(context.Background(), s.timeout)
		defer cancel()
		s.err = errors.Join(s.node.leave(ctx), s.db.Close())
	})
	return s.err
}

// WorkerID is this node's part of new ids, 0 to 1023. It is nobody else's. It may
// change: a Java coordinator takes its own without asking.
func (s *Store) WorkerID() int { return s.node.WorkerID() }

// Nodes implements storage.Shared.
func (s *Store) Nodes() []storage.Node { return s.node.Nodes() }

// AfterRenewal calls done with the nodes that are alive now: see shared.Node.AfterRenewal.
func (s *Store) AfterRenewal(done func([]storage.Node, error)) { s.node.AfterRenewal(done) }

// Ready reports why the store takes nothing now, or nil.
func (s *Store) Ready() error { return cmp.Or(s.node.checkWritable(), s.node.Trouble()) }

// Failed is closed when this node must not go on: see ErrLeaseLost.
func (s *Store) Failed() <-chan struct{} { return s.node.Failed() }

// Err reports why the node failed, or nil.
func (s *Store) Err() error { return s.node.Err() }
