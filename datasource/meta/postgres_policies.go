package meta

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// The letters by which pg_policy.polcmd names the command to which a policy applies.
const (
	policySelect = "r"
	policyInsert = "a"
	policyUpdate = "w"
	policyDelete = "d"
)

// policyCommands maps these letters to the names of the commands.
var policyCommands = map[string]string{policySelect: "SELECT", policyInsert: "INSERT", policyUpdate: "UPDATE", policyDelete: "DELETE"}

// postgresPolicyQuery returns no rows unless row-level security is active for the user. For each policy that applies to
// the user, it returns the name, the command, whether the policy is permissive, all its code including called
// functions, its USING condition and its WITH CHECK condition.
const postgresPolicyQuery = `SELECT p.polname::text, COALESCE(p.polcmd, '')::text, COALESCE(p.polpermissive, false)::text,
	concat_ws(' ', pg_get_expr(p.polqual, p.polrelid), pg_get_expr(p.polwithcheck, p.polrelid), (SELECT string_agg(pg_get_functiondef(f.oid), ' ')
		FROM pg_catalog.pg_depend AS d JOIN pg_catalog.pg_proc AS f ON f.oid = d.refobjid AND f.prokind = 'f'
		WHERE d.classid = 'pg_policy'::regclass AND d.objid = p.oid AND d.refclassid = 'pg_proc'::regclass))::text,
	pg_get_expr(p.polqual, p.polrelid), pg_get_expr(COALESCE(p.polwithcheck, p.polqual), p.polrelid)
	FROM (SELECT $1::text::oid AS oid) AS t LEFT JOIN pg_catalog.pg_policy AS p ON p.polrelid = t.oid
		AND EXISTS (SELECT 1 FROM unnest(p.polroles) AS r WHERE r = 0 OR pg_has_role(r, 'USAGE'))
	WHERE row_security_active(t.oid) ORDER BY 1`

// readPostgresPolicies analyzes the row-level security policies that apply to the
// connection's user. A rollback runs on another connection, and must be able to see
// and change the same rows there. For each policy problem that would prevent that,
// the function adds a hazard to t, which makes AT refuse the affected statements.
func readPostgresPolicies(ctx context.Context, conn Queryer, t *schema.Table) error {
	rows, err := conn.Query(ctx, postgresPolicyQuery, postgresOID(t))
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		return nil
	}

	const remedy = "use a role with BYPASSRLS for this data source, or change the table outside global transactions"
	t.Policies = true
	allowed := map[string]bool{}
	type condition struct {
		permissive bool
		text       string
	}
	// using and check hold the sets of USING and WITH CHECK conditions, by the letter of the command.
	using := map[string]map[condition]bool{}
	check := map[string]map[condition]bool{}
	for letter := range policyCommands {
		using[letter] = map[condition]bool{}
		check[letter] = map[condition]bool{}
	}
	for _, row := range rows {
		r := catalogueRow{values: row}
		policy := r.text(0)
		command := r.text(1)
		permissive := r.text(2) == "true"
		text := r.text(3)
		if r.err != nil {
			return r.err
		}
		for letter := range policyCommands {
			if command == "*" || command == letter {
				allowed[letter] = allowed[letter] || permissive
				using[letter][condition{permissive, r.text(4)}] = true
				check[letter][condition{permissive, r.text(5)}] = true
			}
		}
		if computesSetting(text) {
			t.Hazards = append(t.Hazards, schema.Hazard{
				Insert: true, Update: true, Delete: true,
				Reason: fmt.Sprintf("the row-level security policy %s reads a setting whose name is computed, so a rollback might not see the rows", policy),
				Remedy: remedy,
			})
		}
	}

	// A query sees a row that passes any permissive policy, and all restrictive ones.
	permissive, restrictive := []string{"false"}, []string{}
	for c := range using[policySelect] {
		switch {
		case c.text == "":
		case c.permissive:
			permissive = append(permissive, c.text)
		default:
			restrictive = append(restrictive, c.text)
		}
	}
	slices.Sort(permissive)
	slices.Sort(restrictive)
	t.Visible = "(" + strings.Join(append(restrictive, strings.Join(permissive, " OR ")), ") AND (") + ")"

	// A change is "one-way" if the policies may allow it, but forbid the statement
	// that undoes it. That is possible if the conditions for existing rows (USING)
	// differ from those for new rows (WITH CHECK).
	//
	// The SELECT policies need no check, because they have already admitted the rows
	// of both images. The UPDATE policies also matter for inserts and deletes,
	// because a rollback locks rows under them.
	t.OneWayUpdates = !maps.Equal(using[policyUpdate], check[policyUpdate])
	t.OneWayRows = !maps.Equal(check[policyInsert], using[policyDelete]) || !maps.Equal(check[policyInsert], using[policyUpdate])

	// To undo a change, a rollback needs a permissive policy for each of these commands.
	undoNeeds := []struct {
		letters, change string
		hazard          schema.Hazard
	}{
		{policySelect + policyUpdate + policyDelete, afterInsert, schema.Hazard{Insert: true}},
		{policySelect + policyInsert + policyUpdate, afterDelete, schema.Hazard{Delete: true}},
	}
	for _, need := range undoNeeds {
		for _, letter := range strings.Split(need.letters, "") {
			if !allowed[letter] {
				h := need.hazard
				h.Reason = fmt.Sprintf("no row-level security policy lets the user %s its rows, which a rollback needs after %s", policyCommands[letter], need.change)
				h.Remedy = "add a policy FOR " + policyCommands[letter] + ", or " + remedy
				t.Hazards = append(t.Hazards, h)
			}
		}
	}
	return nil
}
