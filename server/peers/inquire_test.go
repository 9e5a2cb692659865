package peers

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestEveryProcessHasToAnswerAnInquiry(t *testing.T) {
	w := newWorld()
	asked := 0
	connect := func(address string, qiao bool, report *ext.Report) *Channel {
		c := w.Open(&fakeConn{answer: func(m protocol.Message) (protocol.Message, error) {
			if report == nil {
				asked++
				return newFakeConn().answer(m)
			}
			return report.Answer(m), nil
		}}, netip.MustParseAddrPort(address))
		c.SetCapabilities(ext.Client.If(qiao))
		_, err := c.RegisterRM(&protocol.Identity{Version: "2.5.0", ApplicationID: "shop"}, "pay", qiao)
		require.NoError(t, err)
		return c
	}
	inquire := func() ext.Report { return w.Inquire(ext.Inquiry{Resource: "pay"}, "shop:10.0.0.1:1") }
	connect("10.0.0.1:1", true, &ext.Report{Step: ext.Step{Input: strings.Repeat("<好", 50_000)}})
	require.False(t, inquire().Busy)
	require.True(t, strings.HasSuffix(inquire().Step.Input, "(cut)"))
	connect("10.0.0.2:1", true, &ext.Report{Busy: true})
	require.True(t, inquire().Busy)

	java := connect("10.0.0.3:1", false, nil)
	require.Contains(t, inquire().Error, "10.0.0.3")
	require.Zero(t, asked)
	java.Close()
	connect("10.0.0.4:1", true, nil)
	require.Contains(t, inquire().Error, "without a report")
	require.Equal(t, 1, asked)
}

// An inquiry counts as failed only if every process that was asked supports inquiries and has failed.
func TestFailedInquiry(t *testing.T) {
	for name, c := range map[string]struct {
		reports []*ext.Report // A nil report stands for a Seata client.
		want    bool
	}{
		"nobody":        {nil, false},
		"all fail":      {[]*ext.Report{{Error: "log down"}, {Error: "log down"}}, true},
		"one answers":   {[]*ext.Report{{Error: "log down"}, {Busy: true}}, false},
		"one is Java's": {[]*ext.Report{nil}, false},
	} {
		w := newWorld()
		for i, report := range c.reports {
			conn := &fakeConn{answer: func(m protocol.Message) (protocol.Message, error) { return report.Answer(m), nil }}
			channel := w.Open(conn, netip.AddrPortFrom(netip.MustParseAddr("10.0.0.1"), uint16(1+i)))
			channel.SetCapabilities(ext.Client.If(report != nil))
			_, err := channel.RegisterRM(&protocol.Identity{Version: "2.5.0", ApplicationID: "shop"}, "pay", report != nil)
			require.NoError(t, err)
		}
		require.Equal(t, c.want, w.Inquire(ext.Inquiry{Resource: "pay"}, "shop:10.0.0.1:1").Failed, name)
	}
}
