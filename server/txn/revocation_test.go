package txn

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

func TestRevocations(t *testing.T) {
	for _, c := range []struct {
		name, branches, receipt string
		// revocations is a comma-separated list. Each element consists of a request key, "=" and a receipt.
		revocations string
		refused     bool
	}{
		{"a failed handler is listed", "", "1 2:0", "2:1.=0", true},
		{"its caller has seen the failure", "2~1./locks", "1", "2:1.=0", false},
		{"its work is folded", "2~1.", "1 +1:2", "2:1.=0", true},
		{"its work is unverified", "2~1.1.", "1 ?1.", "2:1.1.=0", true},
		{"a streaming handler has accepted it", "", "1 ?1.0a. 2:0", "3:1.0a.1.=0,0:1.0a.=1 3:0", true},
		{"a later call has succeeded", "3~1.0a.1.", "1 ?1.0a. 2:0", "0:1.0a.=1 3:1", false},
		{"it has run twice", "3~1.0a.1. 4~1.0a.1.", "1 ?1.0a. 2:0", "0:1.0a.=1 3:1", true},
		{"it has failed without work", "3~1.0a.1./failed", "1 ?1.0a. 2:0", "0:1.0a.=1", false},
		{"it has given no receipt", "3~1.0a.1.", "1 ?1.0a. 2:0", "0:1.0a.=1 ?1.0a.1.", false},
		{"there are too many to name", "3~1.0a.1.", "1 ?1.0a. 2:0", "0:1.0a.=1 +1:3", false},
		{"other paths stay unverified", "3~1.0b.1.", "1 ?1.0b.", "0:1.0a.=1", false},
	} {
		s := withBranches(c.branches)
		for text := range strings.SplitSeq(c.revocations, ",") {
			key, except, _ := strings.Cut(text, "=")
			s.Branches = append(s.Branches, storage.Branch{
				Type: protocol.TypeXA, Status: protocol.BranchPhaseOneRDONLY,
				ResourceID: ClaimPrefix + ext.RevocationService, RequestKey: ClaimPrefix + key, ApplicationData: except,
			})
		}
		receipt, _ := ext.ParseReceipt(c.receipt)
		assert.Equal(t, c.refused, compareReceipt(s, &receipt, "") != nil, c.name)
	}
}
