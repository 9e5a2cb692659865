//go:build unix

package commands

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// password answers every prompt.
const password = "a rather long password"

// terminal runs one version's commands against its server, and records their results.
// In command lines and results, labels such as <committed> stand for the ids of this run.
type terminal struct {
	t                    *testing.T
	program, server, dir string
	ids                  map[string]string // by label
	stage                string
	results              []result
}

// run runs a command line, records its result, and returns the members of the first JSON object in its output. Pass an
// argument in more if it contains spaces, or if it differs between runs and has no label.
func (term *terminal) run(line string, more ...string) map[string]any {
	term.t.Helper()
	var toIDs, toLabels []string
	for label, id := range term.ids {
		toIDs = append(toIDs, label, id)
		toLabels = append(toLabels, id, label)
	}
	args := strings.Fields(strings.NewReplacer(toIDs...).Replace(line))
	args = append(append(args, more...), "--json")
	cmd := exec.CommandContext(term.t.Context(), term.program, args...)
	cmd.Dir = term.dir
	cmd.Env = []string{"QIAO_SERVER=" + term.server, "HOME=" + term.dir, "PATH=" + os.Getenv("PATH")}
	cmd.Stdin = strings.NewReader(strings.Repeat(password+"\n", 3))
	var stdout, stderr strings.Builder
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if err := cmd.Run(); !errors.As(err, new(*exec.ExitError)) {
		require.NoError(term.t, err, line)
	}
	output, err := parseOutput(stdout.String(), strings.NewReplacer(toLabels...))
	require.NoError(term.t, err, "qiao %s printed\n%s%s", line, &stdout, &stderr)
	term.results = append(term.results, result{term.stage, line, cmd.ProcessState.ExitCode(), output})
	if *verbose {
		term.t.Logf("qiao %s: exit code %d\n%s%s", line, cmd.ProcessState.ExitCode(), &stdout, &stderr)
	}
	var members map[string]any
	_ = json.NewDecoder(strings.NewReader(stdout.String())).Decode(&members) // there may be no object
	return members
}

// runAll calls run for each line of a script.
func (term *terminal) runAll(script string) {
	term.t.Helper()
	for line := range strings.Lines(strings.TrimSpace(script)) {
		term.run(strings.TrimSpace(line))
	}
}
