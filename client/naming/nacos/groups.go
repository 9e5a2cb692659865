package nacos

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// announceInGroups announces the node in all configured Nacos groups concurrently. It passes each failure to state, and
// reports success only when the node is registered in every group.
func (r *Registry) announceInGroups(ctx context.Context, address string, state func(error)) error {
	groups := append([]*Registry{r}, r.moreGroups...)
	pending := errors.New("no answer yet")
	// states holds the latest state of each group's registration, and is guarded by mu.
	states := slices.Repeat([]error{pending}, len(groups))
	results := make([]error, len(groups))
	var mu sync.Mutex
	var announcing sync.WaitGroup
	for i, group := range groups {
		announcing.Go(func() {
			results[i] = group.announce(ctx, address, func(err error) {
				mu.Lock()
				defer mu.Unlock()
				states[i] = err
				registeredInAll := errors.Join(states...) == nil
				if err != nil || registeredInAll {
					state(err)
				}
			})
		})
	}
	announcing.Wait()
	return errors.Join(results...)
}
