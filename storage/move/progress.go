package move

import "sync"

// Progress lets another goroutine watch how far a copy has come. It is safe for concurrent use.
type Progress struct {
	mu   sync.Mutex
	step Step
}

// Step describes the progress of a copy at one moment.
type Step struct {
	// Stage describes the current activity, for example "copy the transactions".
	Stage string
	// Done and Total count the finished items and all items of this stage. Total is 0 if it is unknown.
	Done, Total int64
	// Waits says which store is unavailable, and why. It is empty while both stores respond.
	Waits string
}

// Step returns the current progress.
func (p *Progress) Step() Step {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.step
}

// startStage starts a new stage with total items.
func (p *Progress) startStage(stage string, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.step = Step{Stage: stage, Total: total}
}

func (p *Progress) add(n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.step.Done += n
}

// setWaiting records why a store is unavailable. An empty reason records that the store responds again.
func (p *Progress) setWaiting(store, reason string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.step.Waits = ""
	if reason != "" {
		p.step.Waits = "the " + store + " does not answer: " + reason
	}
}

func (p *Progress) stage() string { return p.Step().Stage }
