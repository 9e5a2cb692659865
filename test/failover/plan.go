package main

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// strike is what happens to a cluster for a while.
type strike struct {
	kind kind
	// node is struck, or the leader if that is set; other is the other end of a link.
	node, other int
	leader      bool
	lasts       time.Duration
}

// kind is a kind of strike.
type kind int

const (
	killed kind = iota
	killedAll
	frozen
	alone     // no other node hears it, and it hears none; clients reach it
	unreached // nor do clients
	unlinked  // from one other node: the third is their bridge
	deaf      // it hears no other node
	unheard   // no other node hears it
	losesPackets
	slowLink
	slowDisk
	fullDisk // and it is killed and starts again while that lasts
	lostDisk // it is killed, and comes back with an empty directory
	kinds
)

var kindNames = [kinds]string{
	"kill -9", "kill -9 of all nodes at once", "SIGSTOP", "cut off from the other nodes", "cut off from everything",
	"cut off from one node", "hears no other node", "not heard by the other nodes", "loses a third of what it is sent", "slow link", "slow disk", "full disk, and kill -9",
	"lost disk",
}

func (s strike) String() string {
	who := fmt.Sprint("node ", names[s.node])
	if s.leader {
		who = "the leader"
	}
	return fmt.Sprintf("%s, %s, for %v", who, kindNames[s.kind], s.lasts.Round(time.Millisecond))
}

// names are those of nodes.
var names = [...]string{"a", "b", "c", "d", "e"}

// planOf is what happens, which follows from the seed: each kind once before one comes again.
func planOf(seed uint64, nodes, strikes int) (plan []strike) {
	random := rand.New(rand.NewPCG(seed, 0))
	for len(plan) < strikes {
		for _, k := range random.Perm(int(kinds)) {
			node := random.IntN(nodes)
			plan = append(plan, strike{
				kind: kind(k), node: node, other: (node + 1 + random.IntN(nodes-1)) % nodes, leader: random.IntN(2) == 0,
				lasts: 500*time.Millisecond + time.Duration(random.Int64N(int64(3*time.Second))),
			})
		}
	}
	return plan[:strikes]
}
