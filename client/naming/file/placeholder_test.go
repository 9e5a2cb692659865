package file_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming/file"
)

func TestPlaceholders(t *testing.T) {
	t.Setenv("QIAO_T_SECRET", "s${x}")
	t.Setenv("QIAO_T_EMPTY", "")
	for _, c := range []struct{ name, text, want string }{
		{"a.yml", "k: ${QIAO_T_SECRET}", "s${x}"},
		{"a.yml", "k: ${qiao.t.secret}\nqiao.t.secret: overridden", "s${x}"},
		{"a.yml", "k: ${QIAO_T_EMPTY:unused}", ""},
		{"a.yml", "k: ${QIAO_T_NONE:}", ""},
		{"a.yml", "k: ${QIAO_T_NONE:${t.host}:8848},${t.host}\nt: {host: '${QIAO_T_NONE:n}'}", "n:8848,n"},
		{"a.properties", "k=a${QIAO_T_NONE}b", "a${QIAO_T_NONE}b"},
		{"a.properties", "k=a${b", "a${b"},
		{"a.properties", "k=${t.loop}\nt.loop=${t.loop}${t.loop}", "${t.loop}"},
		{"a.conf", "k = ${?QIAO_T_SECRET}", "s${x}"},
		{"a.conf", "k = ${QIAO_T_SECRET}\nQIAO_T_SECRET = own", "own"},
		{"a.conf", `k = "p${a:b}"`, "p${a:b}"},
	} {
		s, err := file.Read(write(t, c.name, c.text))
		require.NoError(t, err)
		assert.Equal(t, c.want, s.Get("k"), c.text)
	}
	assert.Equal(t, "${QIAO_T_SECRET}", file.Of("a centre", map[string]string{"k": "${QIAO_T_SECRET}"}).Get("k"))

	r, err := file.New(write(t, "a.properties", "service.vgroupMapping.g=${QIAO_T_NONE:a}\nservice.a.grouplist=${QIAO_T_NONE:h:1}"), "g")
	require.NoError(t, err)
	nodes, err := r.Resolve(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{"h:1"}, nodes)
}

func TestRandomPlaceholders(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	parts := []string{"${", "${", "}", "}", "{", ":", "$", "service.vgroupMapping.g", "é"}
	for range 300 {
		var value strings.Builder
		for range random.IntN(12) {
			value.WriteString(parts[random.IntN(len(parts))])
		}
		s, err := file.Read(write(t, "a.properties", "service.vgroupMapping.g="+value.String()))
		require.NoError(t, err)
		if cluster, err := s.Cluster("g"); err == nil {
			require.NotContains(t, cluster, "${")
		}
	}
}
