package ext

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestNoRemedyForJavaNamesTheGoSDK(t *testing.T) {
	const goAPI = `\b(tm|client|carry|datasource)\.[A-Z]|ResourceID|[Pp]reset`
	for _, kind := range HazardKinds() {
		assert.Equal(t, kind.Remedy(), kind.RemedyFor(ClientGo))
		assert.Contains(t, kind.RemedyFor(""), kind.Remedy())
		assert.Contains(t, kind.RemedyFor(""), javaWordings[kind].inJava)
		if kind == HazardSharedTable || kind == HazardTwoCoordinators { // only Go services cause these hazards
			continue
		}
		assert.NotRegexp(t, goAPI, kind.RemedyFor(ClientStarter), kind)
		assert.NotRegexp(t, goAPI, kind.RemedyFor(ClientSeata), kind)
	}
}
