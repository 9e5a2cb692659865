package lead

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/storage"
)

// This file forwards the writes of notes, the store's small records such as users'
// accounts, to the leader of the Raft cluster. A note travels inside a
// BranchRegister request, because that request has the longest text field.

// swapRequest is the JSON form of a forwarded SwapNote call.
type swapRequest struct {
	storage.Note
	Old string
}

// swapTimeout limits how long the leader works on a forwarded note.
const swapTimeout = 5 * time.Second

// SwapNote asks the leader to store the note n if its current value is old. It
// returns storage.ErrMoved if the note has another value, storage.ErrUnknown if the
// write may have happened, and storage.ErrUnavailable if it did not. See
// storage.Movable.
func (r *Router) SwapNote(ctx context.Context, old string, n storage.Note) error {
	if c := r.local.Load(); c != nil { // This node is the leader.
		return c.SwapNote(ctx, old, n)
	}
	leader, _ := r.cfg.Election.Leader()
	// A node that has just been elected may have no coordinator yet, and then counts
	// as no leader.
	if leader == "" || leader == r.cfg.Address {
		return fmt.Errorf("%w: the cluster has no leader now", storage.ErrUnavailable)
	}
	text, err := json.Marshal(swapRequest{n, old})
	if err != nil {
		return fmt.Errorf("encode a note: %w", err)
	}
	answered := make(chan error, 1)
	r.cfg.Forward(leader, coordinator.Caller{}, &protocol.BranchRegister{ApplicationData: string(text)}, ext.Note{State: ext.NoteAsked}.Head(),
		func(_ protocol.Message, head map[string]string, err error) {
			answered <- r.swapError(leader, head, err)
		})
	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: the leader has not answered yet", storage.ErrUnknown)
	}
}

// swapError converts the leader's response to the error that SwapNote returns. head
// holds the response's headers, in which State is NoteDone, NoteMoved, or the text
// of an error. State is empty if the receiver did not handle the request as a note.
func (r *Router) swapError(leader string, head map[string]string, err error) error {
	answer := ext.ParseNote(head)
	switch {
	case err != nil && r.cfg.Unsent(err):
		return fmt.Errorf("%w: the leader of the cluster cannot be reached: %w", storage.ErrUnavailable, err)
	case err != nil:
		return fmt.Errorf("%w: the leader of the cluster did not answer: %w", storage.ErrUnknown, err)
	case answer.State == ext.NoteDone:
		return nil
	case answer.State == ext.NoteMoved:
		return storage.ErrMoved
	case answer.Store == protocol.MaybeWritten:
		return fmt.Errorf("%w: node %s: %s", storage.ErrUnknown, leader, answer.State)
	case answer.State != "":
		return fmt.Errorf("%w: node %s: %s", storage.ErrUnavailable, leader, answer.State)
	case ext.ParseFailure(head).Again != "":
		return fmt.Errorf("%w: the cluster has just changed its leader", storage.ErrUnavailable)
	}
	return fmt.Errorf("%w: node %s has not handled the request", storage.ErrUnavailable, leader)
}

// handleForwardedSwap runs on the leader. It executes a forwarded swapRequest and replies with the result.
func handleForwardedSwap(c *coordinator.Coordinator, text string, reply coordinator.Replier) {
	ctx, cancel := context.WithTimeout(context.Background(), swapTimeout)
	defer cancel()
	err := applySwap(ctx, c, text)
	answer := ext.Note{State: ext.NoteDone}
	switch {
	case errors.Is(err, storage.ErrMoved):
		answer.State = ext.NoteMoved
	case errors.Is(err, storage.ErrUnknown):
		answer = ext.Note{State: err.Error(), Store: protocol.MaybeWritten}
	case err != nil:
		answer = ext.Note{State: err.Error(), Store: protocol.Unwritten}
	}
	reply(&protocol.BranchRegisterResult{TxResult: protocol.OK()}, answer.Head())
}

// applySwap decodes a swapRequest from its JSON text, and executes it.
func applySwap(ctx context.Context, c *coordinator.Coordinator, text string) error {
	var s swapRequest
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		return err
	}
	return c.SwapNote(ctx, s.Old, s.Note)
}
