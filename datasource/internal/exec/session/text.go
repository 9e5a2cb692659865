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
	// statelessVerbs begin the statements that normally leave no state in the session.
	statelessVerbs = []string{"SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "MERGE", "VALUES", "TABLE", "SHOW", "EXPLAIN",
		"TRUNCATE", "SAVEPOINT", "RELEASE", "ROLLBACK"}
	// ddlVerbs begin schema and maintenance statements.
	ddlVerbs = []string{"CREATE", "ALTER", "DROP", "RENAME", "COMMENT", "GRANT", "REVOKE", "ANALYZE", "VACUUM", "REINDEX", "OPTIMIZE"}
	// statefulPart matches changes of settings, named locks, variables and temporary tables. It is applied only to
	// texts for which hasStateHint is true, which saves the search for most texts.
	statefulPart = regexp.MustCompile(`set_config|get_lock|advisory_lock|:=|\binto\s*@|\b(pg_)?temp\.|` +
		`\b(into|create|replace|global|local)\s+temp(orary)?\s`)
	// localSetting matches a call of set_config whose effect ends with the transaction.
	localSetting = regexp.MustCompile(`set_config\s*\([^()]*,\s*true\s*\)`)
)

// IsPlain reports whether a text is a single statement that changes no setting.
func IsPlain(d schema.Dialect, query string) bool {
	switch sqlparse.Verb(d, query) {
	case "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "TABLE":
		return pipeline.IsSingle(query)
	}
	return false
}

// IsDDL reports whether a text consists only of schema or maintenance statements, and so changes no individual rows.
func (s *Session) IsDDL(query string) bool {
	verbs, err := sqlparse.Verbs(s.Dialect.ID(), query)
	if err != nil || len(verbs) == 0 {
		return false
	}
	for _, words := range verbs {
		if !slices.Contains(ddlVerbs, sqlparse.Verb(s.Dialect.ID(), words)) {
			return false
		}
	}
	return true
}

// EndsTransaction reports whether a text begins or ends a transaction, either explicitly or by an implicit commit, as
// DDL does on MySQL.
func (s *Session) EndsTransaction(query string) bool {
	verb := sqlparse.Verb(s.Dialect.ID(), query)
	switch verb {
	case "BEGIN", "START", "COMMIT", "END", "ROLLBACK", "ABORT", "XA":
		return true
	}
	if s.Caps.TransactionalDDL || makesTemporary.MatchString(query) { // no implicit commit
		return false
	}
	return verb == "TRUNCATE" || verb == "LOCK" || slices.Contains(ddlVerbs, verb)
}

// hasStateHint reports whether a text contains @, _config, _lock or temp, in any case. It does not
// allocate, because it runs for every statement.
func hasStateHint(query string) bool {
	hasAt := func(i int, hint string) bool { return strings.EqualFold(query[i:min(i+len(hint), len(query))], hint) }
	for i := range len(query) {
		switch query[i] {
		case '@':
			return true
		case '_':
			if hasAt(i, "_config") || hasAt(i, "_lock") {
				return true
			}
		case 't', 'T':
			if hasAt(i, "temp") {
				return true
			}
		}
	}
	return false
}

// LeavesState reports whether a text may change the session in a way that outlasts the transaction, for example by
// setting a variable, taking a named lock or creating a temporary table.
func (s *Session) LeavesState(query string) bool {
	if hasStateHint(query) && statefulPart.MatchString(localSetting.ReplaceAllString(strings.ToLower(query), "")) {
		return true
	}
	if IsPlain(s.Dialect.ID(), query) {
		return false
	}

	verbs, err := sqlparse.Verbs(s.Dialect.ID(), query)
	if err != nil { // assume the worst of a text that cannot be split into statements
		return true
	}
	return slices.ContainsFunc(verbs, func(words string) bool {
		local := s.Caps.TransactionalSettings && strings.HasPrefix(words, "SET LOCAL")
		verb := sqlparse.Verb(s.Dialect.ID(), words)
		return !local && !slices.Contains(statelessVerbs, verb) && !slices.Contains(ddlVerbs, verb)
	})
}
