package aging

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAnEntryLastsTwoGenerations(t *testing.T) {
	var m Map[string, int]
	m.Put("idle", 1)
	m.Put("renewed", 2)
	m.Put("deleted", 3)
	m.Age()
	m.Put("renewed", 4)
	m.Delete("deleted")
	assert.Equal(t, []int{1, 4, 0, 1}, []int{m.Get("idle"), m.Get("renewed"), m.Get("deleted"), m.Young()})
	m.Age()
	assert.Equal(t, []int{0, 4}, []int{m.Get("idle"), m.Get("renewed")})
}
