package schedules

import (
	"database/sql"
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

var (
	everyStyle = flag.Bool("every-style", false, "run each selected pair of TestUndecided in all styles; implies -sample 0")
	control    = flag.Bool("control", false, "run TestUndecided on plain transactions instead of global ones, to check the test itself")
)

func fullRun() bool { return *sample == 0 || *everyStyle }

// trial is one case: A's change and B's statement, in one style.
type trial struct {
	topic             *topic
	change, statement namedSQL
	style             style
}

func (t trial) String() string { return fmt.Sprint(t.change.name, "/", t.statement.name, "/", t.style) }

// place is the position of B's statement in its global transaction.
type place struct {
	name string
	// local means that the statement is in a local transaction, and later that a query precedes it there. own means that
	// B's own changes precede it.
	local, later, own bool
}

var places = []place{
	{name: "autocommit"},
	{name: "first", local: true},
	{name: "later", local: true, later: true},
	{name: "after-changes", local: true, later: true, own: true},
	{name: "after-branches", own: true},
}

// style is the way in which B runs its statement.
type style struct {
	place             place
	level             sql.IsolationLevel
	native, arguments bool
}

func (s style) String() string {
	return s.place.name + map[sql.IsolationLevel]string{sql.LevelReadCommitted: ",rc", sql.LevelRepeatableRead: ",rr"}[s.level] +
		map[bool]string{true: ",pgx"}[s.native] + map[bool]string{true: ",args"}[s.arguments]
}

// stylesOf returns a server's styles, in groups that share a place and a level.
func stylesOf(s *server) (groups [][]style) {
	levels := s.levels[:]
	if s == sqLite {
		levels = levels[:1]
	}
	for _, level := range levels {
		for _, p := range places {
			group := []style{{p, level, false, false}, {p, level, false, true}}
			if s == postgreSQL {
				group = append(group, style{p, level, true, false}, style{p, level, true, true})
			}
			groups = append(groups, group)
		}
	}
	return groups
}

// trialsOf returns the trials of a topic that the flags ask for. A full run has every pair of a change and a statement,
// in as many styles as it takes to reach about the wanted number of trials. The seed chooses the styles.
func trialsOf(s *server, p *topic, wanted int) (all []trial) {
	name := fnv.New64()
	_, _ = name.Write([]byte(s.name + p.name))
	random := rand.New(rand.NewPCG(*seed, name.Sum64()))
	groups := stylesOf(s)
	perPair := min(max(wanted/(len(p.lines["A"])*len(p.lines["B"])), 1), len(groups))
	for _, change := range p.lines["A"] {
		for _, statement := range p.lines["B"] {
			for n, i := range random.Perm(len(groups)) {
				chosen := random.IntN(len(groups[i]))
				for j, st := range groups[i] {
					if *everyStyle || n < perPair && j == chosen {
						all = append(all, trial{p, change, statement, st})
					}
				}
			}
		}
	}
	if fullRun() {
		return all
	}
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(len(all), max(*sample/6, 1))]
}

// runTopic runs trials of one topic as subtests, and logs the number of failures of each kind. check returns that kind.
func (s *stage) runTopic(t *testing.T, p *topic, trials []trial, check func(trial) string) {
	t.Run(p.name, func(t *testing.T) {
		s.t = t
		s.enter(p)
		count := 0
		failures := map[string]int{}
		for _, tr := range trials {
			t.Run(tr.String(), func(t *testing.T) {
				s.t = t
				count++
				failures[check(tr)]++
			})
		}
		delete(failures, "")
		t.Logf("%s: %d cases, failures: %s", t.Name(), count, strings.TrimPrefix(fmt.Sprint(failures), "map"))
	})
}

// startCoordinator runs a coordinator until the test ends.
func startCoordinator(t *testing.T) (address string) {
	coordinator, err := servertest.NewServer()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, coordinator.Close()) })
	return coordinator.Address
}

// TestUndecided runs B's statement while A's change is undecided. The results and the final tables must be those of
// plain transactions in which B comes wholly before or wholly after A.
func TestUndecided(t *testing.T) {
	testenv.Integration(t)
	files := []string{
		"shop", "accounts", "writes", "references", "unique", "collations", "types", "search", "counters", "sessions", "policies", "partitions",
		"implicit",
	}
	all := []*server{mariaDB, mySQL, postgreSQL, sqLite}
	if *control {
		all = servers // plain transactions on SQLite do not write side by side
	}
	for _, srv := range all {
		t.Run(srv.name, func(t *testing.T) {
			t.Parallel()
			for _, file := range files {
				topics := readTopics(t, file, srv)
				if topics == nil {
					continue
				}
				t.Run(file, func(t *testing.T) {
					t.Parallel()
					s := newStage(t, srv, srv.dsn(t), startCoordinator(t), topics[0])
					for _, p := range topics {
						s.runTopic(t, p, trialsOf(srv, p, 60), s.check)
					}
				})
			}
		})
	}
}
