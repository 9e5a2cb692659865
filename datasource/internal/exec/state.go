package exec

import (
	"context"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/lru"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// sessionState is what the application's texts may have done to the meaning of later ones. The texts only raise the
// suspicion; the server is then asked.
type sessionState struct {
	// unsettled means that the latest text may change settings.
	unsettled bool

	quoteMode      sqlparse.Mode
	quoteModeKnown bool

	// setsPath means that the application changes where tables are looked for, or its role.
	setsPath  bool
	path      string
	pathKnown bool
	// callsSet means that the current statement calls a function that may change settings.
	callsSet bool
	// hasTemporary means that it has made temporary tables, which hide others of the same name.
	hasTemporary bool
	// migrated means that it has run DDL since the connection left the pool.
	migrated bool
	// defaultLevel is InnoDB's isolation level for the session, or "" if it is not known.
	defaultLevel string
	// sharedArgs caches Dialect.ScriptArgs.
	sharedArgs map[bool]bool
}

// SessionCache is what a Conn knows of its database session, for adapters whose sessions outlive their Conns.
type SessionCache struct {
	state  sessionState
	parsed lru.Cache[*sqlparse.Statement]
}

// Swap exchanges what c knows with the cache. An adapter calls it when it takes a session, and when it returns it.
func (c *Conn) Swap(cache *SessionCache) {
	c.state.quoteModeKnown, c.state.unsettled = c.state.quoteModeKnown && !c.state.unsettled, false
	c.state, c.parsed, *cache = cache.state, cache.parsed, SessionCache{c.state, c.parsed}
}

// ForgetPath is for a session whose search path may have been set behind AT's back.
func (c *SessionCache) ForgetPath() { c.state.setsPath, c.state.pathKnown = true, false }

const statementStart = `(?:^|;|\*/|(?:--|#)[^\n]*\n)\s*`

var (
	setsPath       = regexp.MustCompile(`(?i)search_path|\bSET\s+(SESSION\s+|LOCAL\s+)?SCHEMA\b|` + statementStart + `(USE|SET\s+(SESSION\s+|LOCAL\s+)?ROLE)\b`)
	makesTemporary = regexp.MustCompile(`(?i)\bCREATE\s+(OR\s+REPLACE\s+)?(GLOBAL\s+|LOCAL\s+)?TEMP(ORARY)?\s`)
	changesSchema  = regexp.MustCompile(`(?i)` + statementStart + `(CREATE|ALTER|DROP|RENAME)\s`)
)

// watch notes a text that is about to run.
func (c *Conn) watch(query string) {
	s := &c.state
	s.quoteModeKnown = s.quoteModeKnown && !s.unsettled
	if s.unsettled = !IsPlain(c.dialect.ID(), query) || strings.Contains(query, "search_path"); !s.unsettled { // a SELECT may call set_config
		return
	}
	c.session.driver.ForgetPrepared()
	s.defaultLevel = ""
	s.pathKnown, s.setsPath = false, s.setsPath || setsPath.MatchString(query)
	if makesTemporary.MatchString(query) {
		s.hasTemporary = true
	} else if changesSchema.MatchString(query) {
		s.migrated = true
		c.source.forgetSchema()
	}
}

// assumeAnything is for work that AT does not see.
func (s *sessionState) assumeAnything() {
	s.quoteModeKnown, s.pathKnown, s.setsPath, s.hasTemporary = false, false, true, true
	s.defaultLevel = ""
}

// IsPlain reports whether a text is a single statement that changes no setting.
func IsPlain(d schema.Dialect, query string) bool {
	switch sqlparse.Verb(d, query) {
	case "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH":
		return pipeline.IsSingle(query)
	}
	return false
}

// readQuoteMode asks the session how it reads quotes, if that makes a difference to a text.
func (c *Conn) readQuoteMode(ctx context.Context, query string) error {
	if c.state.quoteModeKnown || !strings.Contains(query, `"`) && !sqlparse.DependsOnMode(query) {
		return nil
	}
	mode, err := c.dialect.QuoteMode(ctx, &c.session)
	if err != nil {
		return err
	}
	if mode != c.state.quoteMode {
		c.parsed = nil
	}
	c.state.quoteMode, c.state.quoteModeKnown = mode, true
	return nil
}

// searchPath returns "" unless the application changes the path.
func (c *Conn) searchPath(ctx context.Context) (_ string, err error) {
	if s := &c.state; s.setsPath && !s.pathKnown {
		s.path, err = c.dialect.SearchPath(ctx, &c.session)
		s.pathKnown = err == nil
	}
	return c.state.path, err
}

// learnSession takes the session that a probe has found, and reports whether the statement was planned for another.
// Hooks and functions change it without any text that shows it. Such a connection is asked beforehand from now on.
func (c *Conn) learnSession(session string) (differs bool) {
	d, ok := c.dialect.(dialect.SessionSwitcher)
	if !ok || session == "" || d.Path(session) == c.state.path {
		return false
	}
	c.state.path, c.state.setsPath, c.state.pathKnown = d.Path(session), true, true
	return true
}

// doubtSession has the next change probe its table again, and so the session, if a statement may have altered that.
func (c *Conn) doubtSession(st *sqlparse.Statement) {
	if c.tx != nil && c.caps.TransactionalSettings && (c.state.callsSet || st.Kind == sqlparse.Local && st.Savepoint.Verb == 0) {
		c.state.pathKnown = false
		c.tx.unverify()
	}
	c.state.callsSet = false
}
