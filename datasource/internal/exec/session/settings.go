package session

import (
	"context"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Settings caches the state of a database session that affects the meaning of SQL texts, such as the quote mode and the
// search path.
//
// AT does not interpret SET statements. A text that might change a setting only invalidates the cached value, and AT
// asks the server when it next needs that value.
type Settings struct {
	// mayHaveChanged is true if the latest text may change settings.
	mayHaveChanged bool
	// hasTemporary is true if the application may have created temporary tables, which hide other tables of the same
	// name.
	hasTemporary bool
	// scratchOwners holds the XID of the global transaction that has created each temporary table, by the table's name in
	// lower case; see NoteTemporary.
	scratchOwners map[string]string
	// customized is true if the application may have changed a setting or variable,
	// so that another connection cannot run its queries. It is tracked only under
	// the setting CommittedReads.
	customized bool
	// migrated is true if the application has run DDL since the connection left the pool.
	migrated bool

	quoting quoting
	// path encodes the session's role and search path. It is "" if they are the same as on AT's own connections.
	path      string
	pathState pathState
	// defaultLevel is InnoDB's isolation level for the session, or "" if it is not known.
	defaultLevel string
	// sharedArgs caches the latest result of Dialect.ScriptArgs, by its argument withArgs.
	sharedArgs map[bool]bool
}

// quoting caches how the session interprets quotes and backslashes.
type quoting struct {
	mode  sqlparse.Mode
	known bool
}

// pathState indicates whether Settings.path, the cached role and search path, can be trusted.
type pathState uint8

const (
	// defaultPath means that the application has not been seen to change the role or the search path, so the server
	// need not be asked.
	defaultPath pathState = iota
	// pathInDoubt means that the server must be asked before the path is used.
	pathInDoubt
	// pathKnown means that the cached path is the server's latest reply.
	pathKnown
)

// Swap exchanges the cached settings with other. It serves adapters whose physical connections outlive a Session.
func (s *Session) Swap(other *Settings) {
	s.settings.invalidateAfterText()
	s.settings, *other = *other, s.settings
}

// ForgetPath makes the next ReadPath ask the server. Call it if the search path may have been set without AT seeing it.
func (s *Settings) ForgetPath() { s.pathState = pathInDoubt }

// invalidateAfterText invalidates the cached quote mode if the previous text may have changed settings.
func (s *Settings) invalidateAfterText() {
	if s.mayHaveChanged {
		s.quoting.known = false
	}
	s.mayHaveChanged = false
}

// statementStart matches the position at which a statement can begin: the start of the text, or after a semicolon or a
// comment.
const statementStart = `(?:^|;|\*/|(?:--|#)[^\n]*\n)\s*`

var (
	setsPath       = regexp.MustCompile(`(?i)search_path|\bSET\s+(SESSION\s+|LOCAL\s+)?SCHEMA\b|` + statementStart + `(USE|SET\s+(SESSION\s+|LOCAL\s+)?ROLE)\b`)
	makesTemporary = regexp.MustCompile(`(?i)\bCREATE\s+(OR\s+REPLACE\s+)?(GLOBAL\s+|LOCAL\s+)?TEMP(ORARY)?\s`)
	changesSchema  = regexp.MustCompile(`(?i)` + statementStart + `(CREATE|ALTER|DROP|RENAME)\s`)
)

// Watch inspects a SQL text that is about to run, and invalidates the cached settings that it may change. It reports
// whether the text may change the schema.
func (s *Session) Watch(query string) (migrates bool) {
	s.settings.invalidateAfterText()
	if IsPlain(s.Dialect.ID(), query) && !strings.Contains(query, "search_path") { // a SELECT may call set_config
		s.settings.customized = s.settings.customized || strings.Contains(query, "set_config") || strings.Contains(query, "SET_CONFIG")
		return false
	}

	s.settings.mayHaveChanged = true
	if !s.settings.customized && s.Source.CommittedReads {
		s.settings.customized = s.LeavesState(query)
	}
	s.settings.defaultLevel = ""
	s.Driver.ForgetPrepared()
	s.DoubtPath()
	if s.settings.pathState == defaultPath && setsPath.MatchString(query) {
		s.settings.ForgetPath()
	}
	// A temporary table belongs to this session alone, so creating one does not
	// count as a migration.
	if makesTemporary.MatchString(query) {
		s.settings.hasTemporary = true
		return false
	}
	migrates = changesSchema.MatchString(query)
	s.settings.migrated = s.settings.migrated || migrates
	return migrates
}

// AssumeAnything invalidates the cached settings, and assumes that temporary tables exist. Call it before work that
// uses the connection without AT seeing its statements.
func (s *Session) AssumeAnything() {
	s.Driver.ForgetPrepared()
	s.settings.ForgetPath()
	s.settings.quoting.known = false
	s.settings.hasTemporary = true
	s.settings.defaultLevel = ""
}

// Unsettled reports whether the latest text may have changed settings.
func (s *Session) Unsettled() bool { return s.settings.mayHaveChanged }

// HasTemporary reports whether temporary tables may hide others of the same name.
func (s *Session) HasTemporary() bool { return s.settings.hasTemporary }

// Migrated reports whether the application has run DDL since ForgetMigration.
func (s *Session) Migrated() bool { return s.settings.migrated }

// ForgetMigration resets the flag that Migrated reports. It is called when the connection returns to its pool.
func (s *Session) ForgetMigration() { s.settings.migrated = false }

// QuoteMode returns the mode that ReadQuoteMode has last read.
func (s *Session) QuoteMode() sqlparse.Mode { return s.settings.quoting.mode }

// ReadQuoteMode asks the server how the session interprets quotes and backslashes. It skips the request if the mode is
// already known, or makes no difference to query.
func (s *Session) ReadQuoteMode(ctx context.Context, query string) error {
	if s.settings.quoting.known {
		return nil
	}
	modeMatters := strings.Contains(query, `"`) || sqlparse.DependsOnMode(query)
	if !modeMatters {
		return nil
	}
	mode, err := s.Dialect.QuoteMode(ctx, s)
	if err != nil {
		return err
	}
	s.settings.quoting = quoting{mode: mode, known: true}
	return nil
}

// SharesArgs reports whether each statement of a multi-statement text takes its arguments from the start of the list.
// It caches the result of Dialect.ScriptArgs.
func (s *Session) SharesArgs(ctx context.Context, withArgs bool) (bool, error) {
	if shared, known := s.settings.sharedArgs[withArgs]; known {
		return shared, nil
	}
	shared, err := s.Dialect.ScriptArgs(ctx, s, withArgs)
	if err == nil {
		s.settings.sharedArgs = map[bool]bool{withArgs: shared}
	}
	return shared, err
}

// Path returns the last result of ReadPath.
func (s *Session) Path() string { return s.settings.path }

// ReadPath returns a text that encodes the session's role and search path, and asks the server if the cached value is
// in doubt. The text is "" unless the application has changed either of them.
func (s *Session) ReadPath(ctx context.Context) (_ string, err error) {
	if s.settings.pathState != pathInDoubt {
		return s.settings.path, nil
	}
	s.settings.path, err = s.Dialect.SearchPath(ctx, s)
	if err == nil {
		s.settings.pathState = pathKnown
	}
	return s.settings.path, err
}

// DoubtPath makes the next ReadPath ask the server again, but only if the application is known to change the path on
// this connection.
func (s *Session) DoubtPath() {
	if s.settings.pathState == pathKnown {
		s.settings.pathState = pathInDoubt
	}
}

// LearnPath stores the role and search path that a schema probe has found. It reports whether they differ from the
// cached path, for which the statement was planned.
//
// Hooks and functions can change the path without any sign in a SQL text. Once a difference has been found, ReadPath
// asks the server on this connection before statements are planned.
func (s *Session) LearnPath(probed string) (differs bool) {
	d, ok := s.Dialect.(dialect.SessionSwitcher)
	if !ok || probed == "" || d.Path(probed) == s.settings.path {
		return false
	}
	s.settings.path = d.Path(probed)
	s.settings.pathState = pathKnown
	return true
}
