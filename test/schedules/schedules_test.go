package schedules

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/server/servertest"
)

var (
	sample  = flag.Int("sample", 12, "how many of the generated scenarios run on each server; 0 runs all")
	seed    = flag.Uint64("seed", 1, "chooses the sample")
	only    = flag.String("scenario", "", "run only the scenarios whose names match this regular expression")
	workers = flag.Int("workers", 3, "how many schedules run at once on each server")
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// selected returns the scenarios that the flags ask for, grouped by their settings.
func selected(t *testing.T, s *server) []*scenario {
	all := slices.Concat(generated(s), respelled(s), saves(s), fractures(s))
	if *only == "" && *sample > 0 {
		rand.New(rand.NewPCG(*seed, 0)).Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		all = all[:min(*sample, len(all))]
	}
	all = slices.Concat(handWritten(s), witnesses(s), all)
	pattern, err := regexp.Compile(*only)
	require.NoError(t, err)
	all = slices.DeleteFunc(all, func(sc *scenario) bool { return !pattern.MatchString(sc.String()) })
	slices.SortStableFunc(all, func(a, b *scenario) int { return cmp.Compare(fmt.Sprint(a.settings), fmt.Sprint(b.settings)) })
	return all
}

func TestSchedules(t *testing.T) {
	for _, s := range servers {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			coordinator, err := servertest.NewServer()
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, coordinator.Close()) })
			c := &checker{t: t, scenarios: selected(t, s)}
			var running sync.WaitGroup
			for range *workers {
				d := newDatabase(t, s, coordinator.Address)
				running.Go(func() {
					for sc := c.next(); sc != nil; sc = c.next() {
						c.check(d, sc)
					}
				})
			}
			running.Wait()
			t.Logf("seed %d: %d scenarios, %d schedules", *seed, len(c.scenarios), c.schedules)
		})
	}
}

// checker distributes the scenarios of one server, and checks their schedules.
type checker struct {
	t         *testing.T
	scenarios []*scenario
	oracle    oracle

	mu               sync.Mutex
	begun, schedules int
}

func (c *checker) next() *scenario {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.begun == len(c.scenarios) {
		return nil
	}
	c.begun++
	if c.begun%200 == 0 {
		c.t.Logf("scenario %d of %d, %d schedules so far", c.begun, len(c.scenarios), c.schedules)
	}
	return c.scenarios[c.begun-1]
}

// check runs the schedules of a scenario, up to the first that fails.
func (c *checker) check(d *database, sc *scenario) {
	allCommitted := false
	for r := range d.explore(sc, d.serviceWith(sc.settings)) {
		c.count()
		r = c.replayAfterStall(d, sc, r)
		if r.err != nil {
			c.t.Errorf("%s:\n%s\n%v", sc, r.transcript, r.err)
			return
		}
		if refusesWithoutNeed(sc, r) {
			c.t.Errorf("%s:\n%s\nthe overwrite would have lost no update", sc, r.transcript)
			return
		}
		allCommitted = allCommitted || !slices.ContainsFunc(r.results, func(r result) bool { return !r.committed && !r.refused })
		switch allowed, plain := c.oracle.allows(d, sc, r); {
		case allowed:
		case explainingAnomaly(d.server, sc, r) == nil:
			c.t.Errorf("%s:\n%s\nunder AT, after %v with the warning %q:\n    %s\nplain transactions can give only:\n    %s",
				sc, r.transcript, r.took, r.warning, r.outcome(), strings.Join(plain, "\n    "))
			return
		case sc.witnessOf != nil:
			return
		}
	}
	if sc.witnessOf != nil {
		c.t.Errorf("%s: this anomaly has gone, so remove it from the list: %s", sc, sc.witnessOf.text)
	}
	if !allCommitted {
		c.t.Errorf("%s: in no schedule do all transactions commit", sc)
	}
}

// sideWait is the SDK's limit for a read on a side connection. No setting changes it.
const sideWait = time.Second

// replayAfterStall replays a schedule that would fail, if a stall of the machine may be the cause. A stall is suspected
// if the run took at least sideWait, and the SDK warned that it could not prove a result.
func (c *checker) replayAfterStall(d *database, sc *scenario, r run) run {
	const replays = 3
	for range replays {
		if r.err != nil || r.took < sideWait || r.warning == "" || explainingAnomaly(d.server, sc, r) != nil {
			break
		}
		if allowed, _ := c.oracle.allows(d, sc, r); allowed {
			break
		}
		c.t.Logf("%s: playing a schedule again that took %v: %s", sc, r.took, r.warning)
		r, _ = d.follow(sc, d.serviceWith(sc.settings), r.choices)
	}
	return r
}

func (c *checker) count() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.schedules++
}
