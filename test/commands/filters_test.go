//go:build unix

package commands

import (
	"fmt"
	"slices"

	"github.com/stretchr/testify/require"
)

// filtered lists the commands that have filter flags, with the other arguments that they require.
var filtered = []struct{ command, arguments string }{
	{"lock list", ""},
	{"tx export", ""},
	{"tx history", ""},
	{"tx list", ""},
	{"tx problems", ""},
	{"tx sql", " --amount n"},
	{"tx resolve", " --dry-run"},
	{"tx resume", " --dry-run"},
	{"tx retry", " --dry-run"},
	{"tx rollback", " --dry-run"},
	{"tx stop", " --dry-run"},
}

// filterValues has, for each filter, values that select different parts of the scenario.
var filterValues = map[string][]string{
	"--application":  {"shop", "stock"},
	"--began-before": {"1h", "2100-01-01"},
	"--cause":        {"sold"},
	"--failed":       {"true"},
	"--group":        {"default_tx_group", "other"},
	"--key":          {"order-committed", "order-changed", "2"},
	"--name":         {"placeOrder", "place-order"},
	"--older-than":   {"1ms", "1h"},
	"--problem":      {"rows-changed", "failed", "stopped", "disconnected", "retrying", "blocking", "unknown"},
	"--resource":     {"stock-db", "pay"},
	"--search":       {"failing", "Order"},
	"--service":      {"shop", "stock", "bank", "<participant>"},
	"--since":        {"1h", "2100-01-01"},
	"--status":       {"Begin", "CommitRetrying,RollbackFailed", "Committed", "Rollbacked,TimeoutRollbacked", "unknown"},
	"--stuck":        {"true"},
	"--table":        {"stock", "other"},
	"--until":        {"1h", "2100-01-01"},
	"--warning":      {"any", "damage", "orphan-branch"},
	"--xid":          {"<committed>", "<changed>"},
}

// otherFlags lists the flags of the filtered commands that need no entry in filterValues.
var otherFlags = []string{
	"--config", "--help", "--json", "--server", "--tls-ca-file", "--tls-cert-file", "--tls-key-file", "--token-file",
	"--amount", "--audit", "--confirm", "--cursor", "--dry-run", "--limit", "--reason", "--result", "--value", "--wait", "--yes",
	"--driver", "--dsn", "--java-zone", "--keep",
}

// runFilters runs each command with each filter that it has in the release.
func (s *scenario) runFilters(flags map[string][]string) {
	for _, f := range filtered {
		s.run(f.command + f.arguments)
		for _, flag := range flags[f.command] {
			if slices.Contains(otherFlags, flag) {
				continue
			}
			require.NotEmpty(s.t, filterValues[flag], "qiao %s: add %s to filterValues or otherFlags", f.command, flag)
			s.keepBlocking()
			for _, value := range filterValues[flag] {
				s.run(f.command + f.arguments + " " + flag + "=" + value)
			}
		}
		if slices.Contains(flags[f.command], "--cursor") {
			page := s.run(f.command + " --limit 1")
			s.run(f.command+" --cursor", fmt.Sprint(page["next"]))
		}
	}
}
