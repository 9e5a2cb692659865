package meta

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
)

func TestTriggersAsOceanBaseShowsThem(t *testing.T) {
	table := &schema.Table{Name: "t", Columns: []schema.Column{{Name: "n"}, {Name: "d"}}}
	for text, local := range map[string]bool{
		"trigger a before update on t for each row BEGIN SET NEW.d = NEW.n + 1; END":       true,
		"TRIGGER z.`c d`  before update on `t` for  each\nrow follows a set new.d=1":       true,
		"trigger a before update on t for each row UPDATE u SET s = ' for each row set d'": false,
	} {
		assert.Equal(t, local, analyzeMySQLTrigger(table, "a", "UPDATE", true, text).Local, text)
	}
}

func TestDefaultsAsOceanBaseShowsThem(t *testing.T) {
	definition := []string{"  `id2` varchar(50) NOT NULL DEFAULT (uuid()),", "  `id` varchar(50) DEFAULT 'uuid()',"}
	assert.True(t, defaultIsExpression(definition, "id2", "uuid()"))
	assert.False(t, defaultIsExpression(definition, "id", "uuid()"))
}

type versionIs string

func (v versionIs) Query(context.Context, string, ...any) ([][]any, error) {
	return [][]any{{string(v)}}, nil
}

func TestOnlyOceanBaseClearsUnchangedReferences(t *testing.T) {
	table := &schema.Table{References: []schema.Reference{{Table: "child", OnUpdate: schema.SetNull}}}
	for version, n := range map[versionIs]int{"5.7.25-OceanBase seekdb-v1.4.0.0": 1, "8.4.2": 0} {
		hazards, err := oceanBaseSetNullHazards(t.Context(), version, table)
		assert.NoError(t, err)
		assert.Len(t, hazards, n, version)
	}
}
