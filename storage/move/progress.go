package move

import "sync"

// Progress reports how far a copy is. It is safe for concurrent use.
type Progress struct {
	mu   sync.Mutex
	step Step
}

// Step is what a copy is about.
type Step struct {
	// Stage says what is done now.
	Stage string
	// Done of Total are; a Total of 0 is not known.
	Done, Total int64
	// Waits says which store does not answer, and why; it is empty while both do.
	Waits string
}

// Step returns how far the copy is now.
func (p *Progress) Step() Step {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.step
}

func (p *Progress) enter(stage string, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.step = Step{Stage: stage, Total: total}
}

func (p *Progress) add(n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.step.Done += n
}

// wait notes why a store does not answer, or, without a reason, that it does again.
func (p *Progress) wait(store, why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.step.Waits = ""; why != "" {
		p.step.Waits = "the " + store + " does not answer: " + why
	}
}

func (p *Progress) stage() string { return p.Step().Stage }
