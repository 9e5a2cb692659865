package session

import (
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var (
	statelessVerbs = []string{"SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "MERGE", "VALUES", "SHOW", "EXPLAIN",
		"TRUNCATE", "SAVEPOINT", "RELEASE", "ROLLBACK"}
	ddlVerbs = []string{"CREATE", "ALTER", "DROP", "RENAME", "COMMENT", "GRANT", "REVOKE", "ANALYZE", "VACUUM", "REINDEX", "OPTIMIZE"}
	// statefulPart finds settings, named locks, variables and temporary tables. stateHints spare most texts the search.
	statefulPart = regexp.MustCompile(`set_config|get_lock|advisory_lock|:=|\binto\s*@|\b(pg_)?temp\.|` +
		`\b(into|create|replace|global|local)\s+temp(orary)?\s`)
	localSetting = regexp.MustCompile(`set_config\s*\([^()]*,\s*true\s*\)`)
	stateHints   = []string{"set_config", "_lock", "@", "temp"}
)

// IsPlain reports whether a text is a single statement that changes no setting.
func IsPlain(d schema.Dialect, query string) bool {
	switch sqlparse.Verb(d, query) {
	case "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH":
		return pipeline.IsSingle(query)
	}
	return false
}

// IsDDL reports whether all statements of a text change the schema, and none single rows.
func (s *Session) IsDDL(query string) bool {
	verbs, err := sqlparse.Verbs(s.Dialect.ID(), query)
	return err == nil && len(verbs) > 0 && !slices.ContainsFunc(verbs, func(verb string) bool {
		return !slices.Contains(ddlVerbs, sqlparse.Verb(s.Dialect.ID(), verb))
	})
}

// EndsTransaction reports whether a text begins or ends a transaction.
func (s *Session) EndsTransaction(query string) bool {
	switch verb := sqlparse.Verb(s.Dialect.ID(), query); verb {
	case "BEGIN", "START", "COMMIT", "END", "ROLLBACK", "ABORT", "XA":
		return true
	default:
		return !s.Caps.TransactionalDDL && !makesTemporary.MatchString(query) &&
			(verb == "TRUNCATE" || verb == "LOCK" || slices.Contains(ddlVerbs, verb))
	}
}

// LeavesState reports whether a text may change its session beyond the end of the transaction.
func (s *Session) LeavesState(query string) bool {
	lower := strings.ToLower(query)
	hinted := slices.ContainsFunc(stateHints, func(hint string) bool { return strings.Contains(lower, hint) })
	if hinted && statefulPart.MatchString(localSetting.ReplaceAllString(lower, "")) {
		return true
	}
	if IsPlain(s.Dialect.ID(), query) {
		return false
	}
	verbs, err := sqlparse.Verbs(s.Dialect.ID(), query)
	return err != nil || slices.ContainsFunc(verbs, func(words string) bool {
		local := s.Caps.TransactionalSettings && strings.HasPrefix(words, "SET LOCAL")
		verb := sqlparse.Verb(s.Dialect.ID(), words)
		return !local && !slices.Contains(statelessVerbs, verb) && !slices.Contains(ddlVerbs, verb)
	})
}
