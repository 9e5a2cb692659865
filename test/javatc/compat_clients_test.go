//go:build linux

package javatc

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// The defaults select the short form of the test. It runs the oldest and the newest client, whose transactions differ
// most, on Qiao's coordinator.
var (
	clientsFlag      = flag.String("clients", "1.4.2,2.6.0", "the versions of clients to run, separated by commas, or all")
	coordinatorsFlag = flag.String("coordinators", kindQiao, "the coordinators to run them on: qiao, java, or qiao,java")
	processesFlag    = flag.String("processes", "2.6.0", "the versions that also show what more processes of an application see, or all")
	onlyFlag         = flag.String("only", "", "carry out, and compare or keep, only the steps whose name contains this")
	rewrite          = flag.Bool("rewrite", false, "keep what is seen, and print test/javatc/COMPAT.md anew")
)

// TestClients runs the scenario, and compares the clients' observations with the stored observations from which
// test/javatc/COMPAT.md is generated. It fails if a reply, an error code, a status, the order of calls, or the process
// that gets a phase-two request has changed.
func TestClients(t *testing.T) {
	testenv.NeedJava(t)
	chosen := strings.Split(*clientsFlag, ",")
	if *clientsFlag == "all" {
		chosen = versions
	}
	for _, kind := range strings.Split(*coordinatorsFlag, ",") {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			tc := start(t, kind, false)
			batching := start(t, kind, true)
			for _, version := range chosen {
				t.Run(version, func(t *testing.T) {
					r := newRun(t, version, tc)
					r.scenario(batching)
					r.compare(kind)
				})
			}
		})
	}
}

func (r *run) compare(kind string) {
	var kept []observed
	partial := !*rewrite || *onlyFlag != "" // perhaps not all steps were carried out
	if partial {
		var err error
		kept, err = readObserved(r.version, kind)
		require.NoError(r.t, err)
	}
	whole := r.steps
	if partial { // the steps that did not run keep their stored observations
		whole = slices.Clone(kept)
		for _, s := range r.steps {
			i := slices.IndexFunc(kept, func(k observed) bool { return k.step == s.step })
			require.GreaterOrEqual(r.t, i, 0, "step %q is new: run make compat", s.step)
			whole[i] = s
		}
	}
	if *rewrite {
		require.NoError(r.t, os.MkdirAll("testdata/observed", 0o755))
		require.NoError(r.t, os.WriteFile(observedFile(r.version, kind), format(whole), 0o644))
		return
	}
	assert.Equal(r.t, string(format(kept)), string(format(whole)),
		"client %s does not see what test/javatc/COMPAT.md says; if that is right, run make compat", r.version)
}
