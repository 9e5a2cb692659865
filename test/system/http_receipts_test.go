//go:build unix

package system

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestReceiptsOverHTTP(t *testing.T) {
	t.Parallel()
	p := newParticipant(t)
	a := at(t, testenv.Qiao(t, p.flags(t)...).Address())
	serveCall := func(x, key string) answer {
		call := fmt.Sprintf(`{"call":"%s;path=1.;checked=1",`, x)
		return a.enlist(200, x, key, strings.Replace(p.branch("stock", "{}"), "{", call, 1))
	}
	commit := func(want int, x, receipt string) answer {
		return a.do(want, "POST", "/"+x+"/commit", fmt.Sprintf(`{"receipts":[%q]}`, receipt))
	}

	once := a.begin(200, "once", beginBody).XID
	first, repeated := serveCall(once, "lamp"), serveCall(once, "lamp")
	assert.Equal(t, first, repeated, "a call with the same key gets the same branch")
	a.enlist(200, once, "own", p.branch("order", "{}"))
	commit(200, once, repeated.Receipt)

	twice := a.begin(200, "twice", beginBody).XID
	serveCall(twice, "first run")
	second := serveCall(twice, "second run")
	commit(400, twice, first.Receipt) // the receipt of another transaction
	assert.Contains(t, commit(409, twice, second.Receipt).Message, "no successful reply accounts for")
	assert.Equal(t, "rollback", a.outcome(twice))
}
