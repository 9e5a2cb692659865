package quorum

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// Message goes from one node to another. It may be lost, doubled, delayed, and overtaken.
type Message struct {
	raftpb.Message
	// Asked is the time on the sender's clock when it sent this as a leader.
	Asked time.Duration
	// Echo is the Asked of the newest message that the sender has followed, from the node that
	// this one is for, in the term that this one names. See lease.go.
	Echo time.Duration
}

// FromLeader reports whether only the leader of a term sends such a message.
func FromLeader(t raftpb.MessageType) bool {
	return t == raftpb.MsgApp || t == raftpb.MsgHeartbeat || t == raftpb.MsgSnap
}

// toLeader reports whether a message answers one of the leader's.
func toLeader(t raftpb.MessageType) bool {
	return t == raftpb.MsgAppResp || t == raftpb.MsgHeartbeatResp
}

// needsDurableState reports whether a message promises something that must be durable first. Whatever else a node has
// to say may leave while its own disk is still at work: the entries, for the others.
func needsDurableState(t raftpb.MessageType) bool {
	switch t {
	case raftpb.MsgAppResp, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return true
	case raftpb.MsgHeartbeatResp: // promises to follow its sender, whose term is to be remembered
		return true
	case raftpb.MsgVote, raftpb.MsgPreVote: // names the end of the log, for which it gets votes
		return true
	}
	return false
}

// betweenNodes reports whether nodes send each other such a message. Raft's library would also take others, such as a
// request to give the lead away, of which the leader's lease would not know.
func betweenNodes(t raftpb.MessageType) bool {
	return needsDurableState(t) || FromLeader(t) || t == raftpb.MsgTimeoutNow
}

// isUnforcedVoteRequest reports whether a message asks for a vote though the leader has not given its lead to the
// sender.
func isUnforcedVoteRequest(m *Message) bool {
	return (m.Type == raftpb.MsgVote || m.Type == raftpb.MsgPreVote) && string(m.Context) != "CampaignTransfer"
}
