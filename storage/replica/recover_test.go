package replica

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/links"
)

// A node that has the log counts toward the majority, even if it cannot list the voters yet. Otherwise a recovering
// node would adopt a lost vote although two logs survive, and could undo decisions that these two nodes had committed.
func TestWhoIsAMajority(t *testing.T) {
	answer := func(name string, id uint64, voters map[string]uint64) links.Hello {
		return links.Hello{Member: links.Member{Name: name}, ID: id, Log: "log", Voters: voters}
	}
	three := map[string]uint64{"a": 1, "b": 2, "c": 3}
	for _, test := range []struct {
		name  string
		nodes []links.Hello
		says  string
		lacks int
	}{
		{"nobody", nil, "", 1},
		{"nobody can tell yet", []links.Hello{answer("b", 2, nil), answer("c", 3, nil)}, "", 1},
		{"one of three", []links.Hello{answer("c", 3, three)}, "c", 1},
		{"two, of which the first cannot tell yet", []links.Hello{answer("b", 2, nil), answer("c", 3, three)}, "c", 0},
		{"two, of which one has a new directory", []links.Hello{answer("b", 12, nil), answer("c", 3, three)}, "c", 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			says, lacks := missingVotes(test.nodes)
			require.Equal(t, test.says, says.Name)
			require.Equal(t, test.lacks, lacks)
		})
	}
}

// Three of five nodes have lost their disks, and a fourth node is down, so two votes are missing. Only two nodes may
// adopt their lost votes. If the third node did too, the three empty nodes could elect a leader among themselves.
func TestNoMoreTakeAVoteThanLack(t *testing.T) {
	for before, takes := range []bool{true, true, false} {
		require.False(t, shouldAdoptVote(2, before, false, time.Second), "the silent one may have its log")
		require.Equal(t, takes, shouldAdoptVote(2, before, false, time.Hour))
		require.Equal(t, takes, shouldAdoptVote(2, before, true, 0))
	}
}
