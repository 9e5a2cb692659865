package lockkey

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAUnionPutsSharedRowsFirst(t *testing.T) {
	s := Union(Exclusive("a:1,2"), Shared("up", "b:1"), Set{}, Shared("", "c:1"), Exclusive("d:1"), Shared("up", "b:2"))
	assert.Equal(t, "c:1;b:1;b:2;a:1,2;d:1", s.String())
	assert.Equal(t, len("c:1"), s.SharedBytes())
	assert.Equal(t, map[int]string{len("c:1;b:1;b:2"): "up"}, maps.Collect(s.Groups().All()))
	assert.Equal(t, s, Union(s))
	assert.Equal(t, Set{}, Union(Shared("up", ""), Exclusive("")))
}

func TestRows(t *testing.T) {
	s := Exclusive("a:1,2,x:y;b:1;c:1")
	assert.True(t, s.Covers(Shared("up", "b:1;a:x:y")))
	assert.False(t, s.Covers(Exclusive("b:2")))
	assert.Equal(t, Exclusive("a:2,x:y;c:1"), s.Filter(func(r Row) bool { return r.Key != "1" || r.Table == "c" }))
	assert.Empty(t, Set{}.Members())
}

func TestChunksKeepEveryRow(t *testing.T) {
	all := Exclusive("a:1,2,3;b:4,5")
	assert.Equal(t, []Set{Exclusive("a:1,2"), Exclusive("a:3;b:4,5")}, all.Chunks(6))
	for size := 1; size < 20; size++ {
		assert.Equal(t, all.Members(), Union(all.Chunks(size)...).Members())
	}
}
