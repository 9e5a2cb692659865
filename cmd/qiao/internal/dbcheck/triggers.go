package dbcheck

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// triggerGrant matches a line of SHOW GRANTS that includes TRIGGER, and captures its database and table.
// information_schema would be easier to read, but lacks the privileges that come from roles.
var triggerGrant = regexp.MustCompile("^GRANT (?:ALL PRIVILEGES|(?:.*, )?TRIGGER(?:, .*)?) ON [`\"]?(.+?)[`\"]?\\.[`\"]?(.+?)[`\"]? TO ")

// hiddenTriggers reports the tables whose triggers MySQL hides from this user. MariaDB lists them to all who may write.
func hiddenTriggers(ctx context.Context, conn queryer, tables []string) ([]Finding, error) {
	var version string
	if err := conn.db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version); err != nil || strings.Contains(version, "MariaDB") {
		return nil, err
	}
	grants, err := conn.Query(ctx, "SHOW GRANTS")
	if err != nil {
		return nil, err
	}
	hidden := slices.Clone(tables)
	for _, grant := range grants {
		on := triggerGrant.FindStringSubmatch(text(grant[0]))
		if on == nil {
			continue
		}
		var here bool // the database of a grant is a pattern
		if err := conn.db.QueryRowContext(ctx, "SELECT DATABASE() LIKE ?", on[1]).Scan(&here); err != nil {
			return nil, err
		}
		if here || on[1] == "*" {
			hidden = slices.DeleteFunc(hidden, func(table string) bool { return on[2] == "*" || on[2] == table })
		}
	}
	if len(hidden) == 0 {
		return nil, nil
	}
	return []Finding{{
		fmt.Sprintf("this user cannot see triggers on %d of %d tables, such as %s; a rollback does not undo what a hidden trigger writes",
			len(hidden), len(tables), hidden[0]),
		"grant the service's user the TRIGGER privilege, or run this again as the database's administrator to see whether there are any",
	}}, nil
}
