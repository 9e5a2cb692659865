package play

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Path records the course of one global transaction, as seen in the messages between the services and the coordinator.
type Path struct {
	XID string `json:"xid"`
	// Began is the name of the service that began the transaction.
	Began    string   `json:"began"`
	Branches []Branch `json:"branches"`
	// Asked is the decision that the service requested, "commit" or "rollback", and Answer is the status in the
	// coordinator's reply. Both are empty if the service made no request, and the coordinator decided by itself.
	Asked  string `json:"asked,omitempty"`
	Answer string `json:"answer,omitempty"`
	// Reported lists the statuses that the engine reported for a saga, without consecutive duplicates. A saga requests
	// neither commit nor rollback, because each step has already committed its work when it ends.
	Reported []string `json:"reported,omitempty"`

	began time.Time
}

// Branch is one service's part of a global transaction. In a saga it is a step: the order service registers the branch,
// but Service names the service that runs the step.
type Branch struct {
	Service  string `json:"service"`
	Language string `json:"language"`
	ID       int64  `json:"branch"`
	// Mode is the branch type, such as AT or TCC.
	Mode string `json:"mode"`
	// PhaseOne describes the branch's registration, such as "locks stock:lamp", or gives the reason why it was refused.
	// PhaseTwo describes how the branch ended, and is empty until then.
	PhaseOne string `json:"phase_one"`
	PhaseTwo string `json:"phase_two"`
	// Orders is the number of phase-two requests that the coordinator sent for the branch.
	Orders int `json:"orders"`
	// OneMillis and TwoMillis are the times of the registration and of the end of phase two, in milliseconds since the
	// transaction began.
	OneMillis int64 `json:"phase_one_at_ms"`
	TwoMillis int64 `json:"phase_two_at_ms"`
}

// Outcomes of a transaction.
const (
	Committed  = "committed"
	RolledBack = "rolled back"
	Mixed      = "MIXED"
	Open       = "open"
)

// Outcome returns Committed or RolledBack if all branches ended that way. It returns Open if a branch has not ended
// yet, and Mixed if the branches disagree.
func (p Path) Outcome() string {
	if len(p.Reported) > 0 {
		return p.reportedOutcome()
	}
	outcome := ""
	for _, b := range p.Branches {
		switch {
		case b.ID == 0: // the registration was refused, so there is no branch
		case b.PhaseTwo != Committed && b.PhaseTwo != RolledBack:
			return Open
		case outcome == "":
			outcome = b.PhaseTwo
		case outcome != b.PhaseTwo:
			return Mixed
		}
	}
	if outcome == "" { // without branches, the outcome is the requested decision
		outcome = RolledBack
		if p.Asked == "commit" {
			outcome = Committed
		}
	}
	return outcome
}

// reportedOutcome returns the outcome of a saga, according to the last status that its engine reported.
func (p Path) reportedOutcome() string {
	switch p.Reported[len(p.Reported)-1] {
	case protocol.StatusCommitted.String():
		return Committed
	case protocol.StatusRollbacked.String(), protocol.StatusFinished.String(): // Finished: it failed without a compensation
		return RolledBack
	}
	return Open
}

// Decided reports whether the service that began the transaction has requested a commit or rollback, or has reported a
// saga's status.
func (p Path) Decided() bool { return p.Asked != "" || len(p.Reported) > 0 }
