package schedules

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // driver "sqlite"

	"github.com/qiao-tx/qiao"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

var sqLite = &server{name: "SQLite", initial: "s", driver: "sqlite", dsn: testenv.SQLite}

// B's LockWait. The long one never expires in a correct run, and A outlasts the short one.
const longLockWait, shortLockWait = 20 * time.Second, 20 * time.Millisecond

// stage is a database with the schema of one file in testdata/undecided, and the services that use it. It runs one
// trial at a time. Its field t is the test of that trial.
type stage struct {
	*database
	operator operator.Client
	role     string
	counters string
	sources  map[sourceKey]*source

	// topic is the current topic, and initial has the rows of its tables before a trial.
	topic   *topic
	initial map[string]bool
	resets  int
	// plainOutcomes caches the outcomes of plain transactions in the current topic.
	plainOutcomes map[string][]string

	// afterChange, if set, runs before B begins. beforeDecision runs when B has finished or waits.
	afterChange, beforeDecision func()
}

// sourceKey selects a source. The zero value is the plain driver.
type sourceKey struct {
	// service names the application, or is empty for the plain driver.
	service                         string
	native, otherDefault, impatient bool
}

// source is a pool of connections, with its application if it takes part in global transactions.
type source struct {
	app  *qiao.App
	db   *sql.DB
	pool interface {
		pgxSource
		Close()
	}
}

// newStage creates the schema of the topic's file in the empty database dsn.
func newStage(t *testing.T, srv *server, dsn, coordinatorAddress string, p *topic) *stage {
	s := &stage{
		database: &database{t: t, server: srv, dsn: testenv.WithParameters(dsn, p.value("parameters")), coordinatorAddress: coordinatorAddress},
		operator: operator.Client{Server: coordinatorAddress, HTTP: &http.Client{Transport: &http.Transport{}, Timeout: patience}},
		role:     "tenant_" + strings.ToLower(rand.Text()),
		counters: p.value("counters"),
		sources:  map[sourceKey]*source{},
	}
	s.plain = s.source(sourceKey{}).db
	usesRole := strings.Contains(p.value("schema"), "$role")
	if usesRole {
		s.exec("CREATE ROLE " + s.role)
	}
	t.Cleanup(func() {
		s.t = t
		if usesRole {
			_, err := s.plain.Exec(s.withRole("DROP OWNED BY $role; DROP ROLE $role"))
			assert.NoError(t, err)
		}
		s.closeSources()
		s.operator.HTTP.CloseIdleConnections()
	})
	s.exec("CREATE TABLE ledger (id INT PRIMARY KEY, n INT NOT NULL)")
	s.exec("INSERT INTO ledger VALUES (1, 0)")
	for _, statement := range p.values("schema") {
		s.exec(s.withRole(statement))
	}
	// This creates undo_log. Until its first scan, the coordinator also counts rolled-back changes against a save.
	a := s.source(sourceKey{service: "a"})
	require.NoError(t, a.app.Run(t.Context(), "first scan", func(ctx context.Context) error {
		return a.db.QueryRowContext(ctx, "SELECT n FROM ledger UNION SELECT 0").Scan(new(int))
	}))
	return s
}

func (s *stage) withRole(text string) string { return strings.ReplaceAll(text, "$role", s.role) }

// source opens a source on its first use.
func (s *stage) source(key sourceKey) *source {
	if known := s.sources[key]; known != nil {
		return known
	}
	ctx := context.Background()
	config := qiao.DBConfig{Driver: s.server.driver, DSN: s.dsn, LockWait: longLockWait, Counters: s.counters}
	if key.otherDefault {
		config.DSN = testenv.WithParameters(s.dsn, s.otherDefault())
	}
	if key.impatient {
		config.LockWait = shortLockWait
	}
	opened := &source{}
	var err error
	if key.service != "" {
		config.Log = slog.New(slog.DiscardHandler)
		opened.app, err = qiao.ConnectWith(ctx, qiao.Config{ApplicationID: key.service, Addresses: []string{s.coordinatorAddress}, Logger: config.Log})
		require.NoError(s.t, err)
	}
	switch {
	case opened.app == nil && key.native:
		opened.pool, err = pgxpool.New(ctx, config.DSN)
	case opened.app == nil:
		opened.db, err = sql.Open(config.Driver, config.DSN)
	case key.native:
		opened.pool, err = qiaopgx.Open(ctx, opened.app.Client().RM(), config)
	default:
		opened.db, err = opened.app.OpenDBWith(ctx, config)
	}
	require.NoError(s.t, err)
	s.sources[key] = opened
	return opened
}

// otherDefault returns the DSN parameter that makes the server's second isolation level the default.
func (s *stage) otherDefault() string {
	level := s.server.levels[1].String()
	if s.server == postgreSQL {
		return s.server.setting + "=" + strings.ReplaceAll(level, " ", "%20")
	}
	return s.server.setting + "=%27" + strings.ReplaceAll(level, " ", "-") + "%27"
}

func (s *stage) closeSources() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for key, opened := range s.sources {
		delete(s.sources, key)
		if opened.app != nil {
			assert.NoError(s.t, opened.app.Close(ctx))
		}
		if opened.pool != nil {
			opened.pool.Close()
		} else {
			assert.NoError(s.t, opened.db.Close())
		}
	}
}

// newParty begins a transaction. It is a global one if key names a service, unless the flag -control is set. The party
// B gets the session state of the topic.
func (s *stage) newParty(name string, key sourceKey, st style) *party {
	if *control {
		key.service = ""
	}
	on := s.source(key)
	t := s.t
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	p := &party{name: name, stage: s, style: st, ctx: ctx, link: &sqlLink{on: on.db}}
	if key.native {
		p.link = &pgxLink{on: on.pool}
	}
	cleanups := []func(){cancel}
	if enter := s.topic.values("enter"); name == "B" && enter != nil {
		var unpin func()
		p.link, unpin = on.pin(t, ctx)
		setState := func(statements []string) {
			for _, text := range statements {
				_, err := p.link.exec(qiao.AllowLocal(ctx), s.withRole(text), nil)
				assert.NoError(t, err, text)
			}
		}
		setState(enter)
		cleanups = append(cleanups, unpin, func() { setState(s.topic.values("leave")) })
	}
	if on.app != nil {
		p.global, p.err = on.app.Client().TM().Begin(ctx, tm.Options{Name: name, Timeout: 2 * patience})
		require.NoError(t, p.err)
		var unbind func()
		p.ctx, unbind = p.global.Bind(ctx)
		cleanups = append(cleanups, unbind)
	}
	p.release = func() {
		for _, cleanup := range slices.Backward(cleanups) {
			cleanup()
		}
	}
	return p
}

// pin takes one connection from the pool.
func (on *source) pin(t *testing.T, ctx context.Context) (_ link, unpin func()) {
	switch pool := on.pool.(type) {
	case *pgxpool.Pool:
		c, err := pool.Acquire(ctx)
		require.NoError(t, err)
		return &pgxLink{on: c}, c.Release
	case *qiaopgx.Pool:
		c, err := pool.Acquire(ctx)
		require.NoError(t, err)
		return &pgxLink{on: c}, c.Release
	}
	c, err := on.db.Conn(ctx)
	require.NoError(t, err)
	return &sqlLink{on: c}, func() { _ = c.Close() }
}

// enter makes p the current topic, and fills its tables.
func (s *stage) enter(p *topic) {
	s.topic = p
	s.plainOutcomes = map[string][]string{}
	s.refill()
	s.initial = s.dump()
}

func (s *stage) tables() []string {
	return strings.Split(strings.Join(s.topic.values("tables"), ", "), ", ")
}

func (s *stage) refill() {
	s.resets++
	if s.server == postgreSQL && s.resets%50 == 0 && !strings.Contains(s.topic.value("tables"), "WHERE") {
		s.exec("VACUUM " + strings.Join(s.tables(), ", "))
	}
	tx, err := s.plain.BeginTx(s.t.Context(), nil)
	require.NoError(s.t, err)
	defer tx.Rollback()
	var statements []string
	for _, table := range s.tables() {
		statements = append(statements, "DELETE FROM "+table)
	}
	for _, statement := range append(statements, s.topic.values("rows")...) {
		_, err := tx.Exec(s.withRole(statement))
		require.NoError(s.t, err, statement)
	}
	require.NoError(s.t, tx.Commit())
}

// dump returns the rows of the topic's tables. Equal rows are numbered.
func (s *stage) dump() map[string]bool {
	all := map[string]bool{}
	for _, table := range s.tables() {
		_, rows, err := (&sqlLink{on: s.plain}).query(s.t.Context(), "SELECT * FROM "+table, nil)
		require.NoError(s.t, err)
		for _, row := range rows {
			line := table + ": " + row
			for n := 2; all[line]; n++ {
				line = fmt.Sprintf("%s: %s #%d", table, row, n)
			}
			all[line] = true
		}
	}
	return all
}

// takeChanges returns the rows that the tables have lost and gained, and restores the tables.
func (s *stage) takeChanges() (lines []string) {
	now := s.dump()
	for row := range s.initial {
		if !now[row] {
			lines = append(lines, "- "+row)
		}
	}
	for row := range now {
		if !s.initial[row] {
			lines = append(lines, "+ "+row)
		}
	}
	if lines != nil {
		s.refill()
	}
	slices.Sort(lines)
	return lines
}
