package exec

import (
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var (
	statelessVerbs = []string{"SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "MERGE", "VALUES", "SHOW", "EXPLAIN",
		"TRUNCATE", "SAVEPOINT", "RELEASE", "ROLLBACK"}
	// statefulPart finds settings, named locks, variables and temporary tables. stateHints spare most texts the search.
	statefulPart = regexp.MustCompile(`set_config|get_lock|advisory_lock|:=|\binto\s*@|\b(pg_)?temp\.|` +
		`\b(into|create|replace|global|local)\s+temp(orary)?\s`)
	localSetting = regexp.MustCompile(`set_config\s*\([^()]*,\s*true\s*\)`)
	stateHints   = []string{"set_config", "_lock", "@", "temp"}
)

// LeavesState reports whether a text may change its session beyond the end of the transaction.
func (c *Conn) LeavesState(query string) bool {
	lower := strings.ToLower(query)
	hinted := slices.ContainsFunc(stateHints, func(hint string) bool { return strings.Contains(lower, hint) })
	if hinted && statefulPart.MatchString(localSetting.ReplaceAllString(lower, "")) {
		return true
	}
	if IsPlain(c.dialect.ID(), query) {
		return false
	}
	verbs, err := sqlparse.Verbs(c.dialect.ID(), query)
	return err != nil || slices.ContainsFunc(verbs, func(words string) bool {
		local := c.caps.TransactionalSettings && strings.HasPrefix(words, "SET LOCAL")
		verb := sqlparse.Verb(c.dialect.ID(), words)
		return !local && !slices.Contains(statelessVerbs, verb) && !slices.Contains(ddlVerbs, verb)
	})
}
