//go:build unix

package commands

import (
	"flag"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/supported"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const root = "../.."

var (
	promise = flag.Bool("promise", false, "compare the working tree with the release, instead of with itself")
	update  = flag.Bool("update", false, "with -promise, correct the list of intended breaks")
	verbose = flag.Bool("transcript", false, "log the output of every command")
)

// notCompared lists the commands that have --json, but that the scenario does not run.
var notCompared = []string{
	"bench", "bench app", // they print measurements
	"cluster add", "cluster remove", "cluster replace", "cluster transfer", // they need a cluster
	"frame proxy", "gen tcc", "migrate", "new service", "store import", // they work on inputs of other programs
}

func TestCommands(t *testing.T) {
	testenv.Integration(t)
	flags := flagsOfRelease(t)
	// Both versions call the same participant, because the ID of a problem depends on its address.
	participant := httptest.NewServer(participantHandler())
	defer participant.Close()
	record := func(name, program string) []result {
		var results []result
		played := t.Run(name, func(t *testing.T) {
			s := newScenario(t, program, participant.URL)
			s.play(flags)
			results = s.results
		})
		require.True(t, played)
		return results
	}
	current := testenv.QiaoProgram(t)
	baseline := current
	if *promise {
		baseline = supported.Build(t, supported.ReleaseTree(t, root), "./cmd/qiao")
	}
	was := record("baseline", baseline)
	now := record("present", current)
	require.Len(t, now, len(was))

	for command := range flags {
		ran := slices.ContainsFunc(was, func(r result) bool { return strings.HasPrefix(r.line+" ", command+" ") })
		if slices.Contains(flags[command], "--json") && !ran && !slices.Contains(notCompared, command) {
			t.Errorf("add qiao %s to the scenario", command)
		}
	}
	var found []string
	c := newComparison(was)
	for i := range was {
		for _, difference := range c.differences(was[i], now[i]) {
			t.Logf("%s: qiao %s: %s", was[i].stage, was[i].line, difference)
			found = append(found, describeBreak(was[i].line, difference))
		}
	}
	if !*promise {
		require.Empty(t, found, "the scenario is not repeatable")
		return
	}
	if *update {
		require.NoError(t, supported.UpdateBreaks(root, "output", found))
		return
	}
	require.NoError(t, supported.CheckBreaks(root, "output", found))
}

// describeBreak returns the entry for a difference in the list of breaks. It has neither the command's flags and labels
// nor array indexes, so that one changed value needs only one entry.
func describeBreak(line, difference string) string {
	command, _, _ := strings.Cut(line, " -")
	command, _, _ = strings.Cut(command, " <")
	return "qiao " + command + ": " + strings.Join(strings.Fields(index.ReplaceAllString(difference, "")), " ")
}

// flagsOfRelease returns the flags that each command has in the release.
func flagsOfRelease(t *testing.T) map[string][]string {
	offers, err := os.ReadFile(filepath.Join(root, supported.RecordDir, "offers.txt"))
	require.NoError(t, err)
	flags := map[string][]string{}
	for line := range strings.Lines(string(offers)) {
		command, rest, isLong := strings.Cut(line, " --")
		command, isFlag := strings.CutPrefix(command, "flag qiao ")
		if !isFlag || !isLong {
			continue
		}
		if name := "--" + strings.Fields(rest)[0]; !slices.Contains(flags[command], name) {
			flags[command] = append(flags[command], name)
		}
	}
	return flags
}
