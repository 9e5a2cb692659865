package txstack

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestLoadsAreBoundedAndEndWithTheirRun(t *testing.T) {
	assert.Panics(t, func() {
		Run(func() {
			for i := range 2 * maxLoads {
				Run(func() { NoteLoad("db", fmt.Sprint(i)) })
			}
			assert.Len(t, Loads(), maxLoads)
			panic("failed")
		})
	})
	assert.Zero(t, loaders.Load())
	assert.False(t, Inside())
}

func TestAQueryBesideATransactionAllocatesNothing(t *testing.T) {
	Run(func() {
		allocations := make(chan float64)
		go func() { allocations <- testing.AllocsPerRun(100, func() { NoteLoad("db", "SELECT 1") }) }()
		assert.Zero(t, <-allocations)
		assert.Zero(t, loaders.Load())
	})
}
