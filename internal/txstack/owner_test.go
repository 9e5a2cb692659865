package txstack_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/txstack"
)

func TestOwnerIsOnlyTheGoroutineThatBeganTheWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // fails if the owner leaves a goroutine behind
		ended := make(chan struct{})
		owner := txstack.NewOwner(ended)
		assert.True(t, owner.IsCaller())

		inChild := make(chan bool)
		go func() { inChild <- owner.IsCaller() }()
		assert.False(t, <-inChild)
		assert.True(t, owner.IsCaller())

		close(ended)
		synctest.Wait()
		assert.False(t, owner.IsCaller())
	})
}
