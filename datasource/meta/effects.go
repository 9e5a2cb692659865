package meta

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Effects describes how an application could notice that a SQL function has been run twice, for example when AT repeats
// a statement.
type Effects struct {
	// SideEffects is set if the function takes a lock, advances a sequence, sleeps or sends a notification.
	SideEffects bool
	// Random is set if each call may return a different result.
	Random bool
}

// statementWithEffects matches the statements in a stored function that have side effects but are not function calls.
var statementWithEffects = regexp.MustCompile(`(?i)\b(NOTIFY\s|LOCK\s+TABLE\b|NEXT\s+VALUE\s+FOR\b)`)

// EffectsOf returns the effects of a function call. For a stored function, it examines the body and, recursively, the
// functions that the body calls, regardless of how the function is declared. For built-in functions and functions whose
// body is hidden, it guesses from the words in the name.
func EffectsOf(ctx context.Context, conn Queryer, d schema.Dialect, call sqlparse.Call) (e Effects, err error) {
	calls := []sqlparse.Call{call} // grows as the loop finds further calls
	for i := 0; i < len(calls); i++ {
		var bodies [][]any
		if query := catalogues[d].allBodiesQuery; query != "" {
			bodies, err = conn.Query(ctx, query, calls[i].Schema, calls[i].Name)
			if err != nil {
				return e, err
			}
		}
		bodyUnknown := len(bodies) == 0
		for _, row := range bodies {
			body := (&catalogueRow{values: row}).text(0)
			bodyUnknown = bodyUnknown || body == ""
			e.SideEffects = e.SideEffects || statementWithEffects.MatchString(body)
			e.Random = e.Random || strings.Contains(strings.ToLower(body), "uuid()") // sqlparse.Body does not list this call
			_, inner := sqlparse.Body(d, body)
			// Queue the calls in the body, except those that are already in the list.
			calls = append(calls, slices.DeleteFunc(inner, func(c sqlparse.Call) bool { return slices.Contains(calls, c) })...)
		}
		if bodyUnknown {
			e.guessFromName(calls[i].Name)
		}
	}
	return e, nil
}

// guessFromName adds the effects that the words of a function name suggest. It matches by word, so it finds effects for
// pg_advisory_lock and gen_random_uuid, but none for clock_timestamp or grand_total.
func (e *Effects) guessFromName(name string) {
	for i, word := range strings.Split(strings.ToLower(name), "_") {
		switch word {
		case "lock", "locks", "unlock", "trylock", "getlock", "sleep", "notify", "nextval", "setval", "loread", "lowrite":
			e.SideEffects = true
		case "lo": // PostgreSQL's large objects
			e.SideEffects = e.SideEffects || i == 0
		default:
			e.Random = e.Random || strings.HasPrefix(word, "rand")
		}
	}
}
