package shardproxy

import (
	"context"
	"fmt"
	"slices"
)

// Placement describes how the Arana proxy distributes the rows of a table over its database groups (the shards).
type Placement struct {
	// Column is the shard key.
	Column string
	// Expression computes the index of a group from the shard key.
	Expression string
	// Groups are the names of the groups, sorted.
	Groups []string
}

// SameShards reports whether two tables are sharded alike, so that rows with equal shard keys are in the same database
// group.
func (p Placement) SameShards(other Placement) bool {
	return p.Expression == other.Expression && slices.Equal(p.Groups, other.Groups)
}

// AranaPlacement queries Arana for the placement of a table, which must have exactly one database rule. The table's
// name becomes part of the SQL text, so the caller must have checked that it is a plain identifier.
func AranaPlacement(ctx context.Context, q Querier, table string) (Placement, error) {
	rules, err := readColumns(ctx, q, "SHOW DATABASE RULES FROM `"+table+"`", "column", "expr")
	if err != nil {
		return Placement{}, fmt.Errorf("ask Arana for the db_rules of table %s: %w", table, err)
	}
	if len(rules) != 1 {
		return Placement{}, fmt.Errorf("table %s has %d db_rules in Arana's sharding_rule: give it exactly one", table, len(rules))
	}
	tables, err := readColumns(ctx, q, "SHOW TOPOLOGY FROM `"+table+"`", "group_name")
	if err != nil {
		return Placement{}, fmt.Errorf("ask Arana for the topology of table %s: %w", table, err)
	}
	if len(tables) == 0 {
		return Placement{}, fmt.Errorf("table %s has no topology in Arana's sharding_rule: give it one", table)
	}
	groups := slices.Concat(tables...)
	slices.Sort(groups)
	return Placement{Column: rules[0][0], Expression: rules[0][1], Groups: slices.Compact(groups)}, nil
}
