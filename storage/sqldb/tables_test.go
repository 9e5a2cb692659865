package sqldb

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/storage"
)

func TestFitsPacketChecksTheXID(t *testing.T) {
	s := &Store{dialect: &dialect{}}
	for _, global := range []*storage.Global{nil, {}} {
		assert.NoError(t, s.fitsPacket(&storage.Batch{XID: "tc:8091:1", Global: global}))
		assert.ErrorIs(t, s.fitsPacket(&storage.Batch{XID: "tc\xff:8091:1", Global: global}), ErrBadText)
	}
}
