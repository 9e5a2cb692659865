package rm_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// observed holds a Manager, its only resource, and its captured log.
type observed struct {
	*rm.Manager
	resource
	logged bytes.Buffer
}

func observe(t *testing.T, kind protocol.BranchType, id string) *observed {
	o := &observed{resource: resource{id: id, kind: kind}}
	o.Manager = rm.NewManager(slog.New(slog.NewTextHandler(&o.logged, nil)))
	t.Cleanup(o.Close)
	require.NoError(t, o.Add(&o.resource))
	return o
}

func (o *observed) answers(status protocol.BranchStatus, err error) {
	o.answer = func(rm.Branch) (protocol.BranchStatus, error) { return status, err }
}

func (o *observed) commit(branch int) {
	order := protocol.BranchOrder{XID: "h:1:2", BranchID: int64(branch), Type: o.kind, ResourceID: o.id}
	o.Handle(context.Background(), &protocol.BranchCommit{BranchOrder: order})
}

func (o *observed) lines() int { return strings.Count(o.logged.String(), "\n") }

// failing returns the sample of the phase-two backlog metrics for a resource.
func failing(resource string) backlog.Sample {
	for _, s := range backlog.Collect(context.Background()) {
		if s.Kind == backlog.PhaseTwo && s.Resource == resource {
			return s
		}
	}
	return backlog.Sample{}
}

func TestLastingFailuresAreSummarizedAndMeasured(t *testing.T) {
	for name, answer := range map[string]func(rm.Branch) (protocol.BranchStatus, error){
		"error": func(rm.Branch) (protocol.BranchStatus, error) { return 0, errors.New("the database is down") },
		"panic": func(rm.Branch) (protocol.BranchStatus, error) { panic("the database is down") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const id, branches = "jdbc:mysql://db/shop?password=secret", 300
				o := observe(t, protocol.TypeTCC, id)
				began := time.Now()
				o.answer = answer
				for range 12 {
					for branch := range branches {
						o.commit(branch)
					}
					time.Sleep(30 * time.Second)
				}
				require.Less(t, o.lines(), 15)
				require.Contains(t, o.logged.String(), "the database is down")
				require.Contains(t, o.logged.String(), "failing=300")
				require.Equal(t, name == "panic", strings.Contains(o.logged.String(), "failures_test.go"), "a panic comes with its stack")
				require.NotContains(t, o.logged.String(), "secret")
				shown := protocol.HideCredentials(id)
				require.Equal(t, backlog.Sample{Kind: backlog.PhaseTwo, Resource: shown, Size: branches, Oldest: began}, failing(shown))

				o.answers(protocol.BranchPhaseTwoCommitted, nil)
				for branch := range branches - 1 {
					o.commit(branch)
				}
				require.Equal(t, 1, failing(shown).Size)
				time.Sleep(3 * time.Minute)
				require.Zero(t, failing(shown), "another process has finished the last one")
			})
		})
	}
}

func TestACallThatHangsCountsAsFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := observe(t, protocol.TypeTCC, "hangs")
		release := make(chan struct{})
		o.answer = func(rm.Branch) (protocol.BranchStatus, error) {
			<-release
			return protocol.BranchPhaseTwoCommitted, nil
		}
		go o.commit(1)
		time.Sleep(5 * time.Second)
		early := failing("hangs")
		time.Sleep(time.Hour)
		late := failing("hangs")
		close(release)
		synctest.Wait()
		require.Zero(t, early)
		require.Equal(t, 1, late.Size)
		require.Greater(t, time.Since(late.Oldest), 59*time.Minute)
		require.Contains(t, o.logged.String(), "branch commit has not returned")
		require.Less(t, o.lines(), 15)
		time.Sleep(time.Minute)
		require.Zero(t, failing("hangs"))
	})
}

func TestARunningSagaIsNotFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := observe(t, protocol.TypeSaga, "sagas")
		o.answers(protocol.BranchPhaseTwoCommitFailedRetryable, fmt.Errorf("saga 7: %w", phasetwo.ErrSagaRunning))
		o.commit(1)
		require.Zero(t, failing("sagas"))
		o.answer = func(rm.Branch) (protocol.BranchStatus, error) {
			time.Sleep(time.Minute) // a saga's steps run inside the request
			return protocol.BranchPhaseTwoCommitted, nil
		}
		o.commit(1)
		require.Zero(t, o.lines())
		o.answers(protocol.BranchPhaseTwoCommitFailedRetryable, errors.New("the log is down"))
		o.commit(1)
		require.Equal(t, 1, failing("sagas").Size)
		o.Close()
		require.Zero(t, failing("sagas"))
	})
}

// The coordinator does not retry a final failure, so its log line is the only record of that branch and must not be
// summarized.
func TestEveryFinalFailureIsLogged(t *testing.T) {
	o := observe(t, protocol.TypeTCC, "final")
	o.answers(protocol.BranchPhaseTwoCommitFailedUnretryable, errors.New("no such booking"))
	for branch := range 20 {
		o.commit(branch)
	}
	require.Equal(t, 20, o.lines())
	require.Zero(t, failing("final"))
}
