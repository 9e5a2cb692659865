//go:build unix

package commands

import (
	"cmp"
	"flag"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/supported"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const root = "../.."

var (
	release   = flag.String("release", "", "`commit` of the release with which TestCommands compares the working tree; by default that is compared with itself")
	candidate = flag.String("candidate", "", "`commit` that takes the place of the working tree")
	verbose   = flag.Bool("transcript", false, "log the output of every command")
)

// notCompared lists the commands that have --json, but that the scenario does not run.
var notCompared = []string{
	"bench", "bench app", // they print measurements
	"cluster add", "cluster remove", "cluster replace", "cluster transfer", // they need a cluster
	"frame proxy", "gen tcc", "migrate", "new service", "store import", // they work on inputs of other programs
}

func TestCommands(t *testing.T) {
	if *release == "" {
		testenv.Integration(t)
	}
	flags := flagsOfRelease(t)
	// Both versions call the same participant, because the ID of a problem depends on its address.
	participant := httptest.NewServer(participantHandler())
	defer participant.Close()
	record := func(name, commit string) []result {
		var results []result
		played := t.Run(name, func(t *testing.T) {
			s := newScenario(t, buildProgram(t, commit), participant.URL)
			s.play(flags)
			results = s.results
		})
		require.True(t, played)
		return results
	}
	was := record("release", *release)
	now := record("present", *candidate)
	require.Len(t, now, len(was))

	for command := range flags {
		ran := slices.ContainsFunc(was, func(r result) bool { return strings.HasPrefix(r.line+" ", command+" ") })
		if slices.Contains(flags[command], "--json") && !ran && !slices.Contains(notCompared, command) {
			t.Errorf("add qiao %s to the scenario", command)
		}
	}
	c := newComparison(was)
	for i := range was {
		t.Run(was[i].stage+"/"+was[i].line, func(t *testing.T) {
			// Each difference is a separate assertion, so that an intended correction cannot hide another difference.
			for _, difference := range c.differences(was[i], now[i]) {
				assert.Fail(t, difference)
			}
		})
	}
}

// flagsOfRelease returns the flags that each command has in the release. If no release is given, it combines the flags
// of all releases.
func flagsOfRelease(t *testing.T) map[string][]string {
	files, err := filepath.Glob(filepath.Join(root, supported.ReleasesDir, cmp.Or(*release, "*"), "offers.txt"))
	require.NoError(t, err)
	require.NotEmpty(t, files, "%s has no such release", supported.ReleasesDir)
	var offers []byte
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		offers = append(offers, text...)
	}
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

// buildProgram returns the path of a qiao binary that is built from commit, or from the working tree if commit is
// empty.
func buildProgram(t *testing.T, commit string) string {
	if commit == "" {
		return testenv.QiaoProgram(t)
	}
	tree, err := supported.Checkout(t.Context(), root, commit)
	require.NoError(t, err)
	program := filepath.Join(t.TempDir(), "qiao")
	out, err := exec.CommandContext(t.Context(), "go", "-C", tree, "build", "-buildvcs=false", "-o", program, "./cmd/qiao").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}
