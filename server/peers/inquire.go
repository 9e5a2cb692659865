package peers

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// inquiryTimeout is how long an inquiry waits for a client's response.
const inquiryTimeout = 5 * time.Second

// Inquire asks services about their current work for a transaction, so that an
// operator can be given safe advice. It asks every process that may have received a
// phase-two request for the resource, waits for the reports, and merges them. A
// channel is the connection of one such process.
//
// In the merged report:
//   - Busy and Advances are set if any process reports them.
//   - Failed, NoForward and NoUndo are set only if all processes report them. Failed thus means that every process
//     supports inquiries, but returned an error or did not respond.
//   - Error and Awaits are the first texts that are not empty, and Step comes from the first report.
func (r *Registry) Inquire(q ext.Inquiry, clientID string) ext.Report {
	if protocol.IsHTTPClient(clientID) { // The coordinator itself makes the calls of an HTTP branch.
		return ext.Report{}
	}
	channels := r.candidates(q.Resource, clientID)
	reports := make(chan ext.Report, len(channels))
	for _, c := range channels {
		c.inquire(q, reports)
	}
	var merged ext.Report
	for i := range channels {
		report := <-reports
		// Start from the first report, because the zero value would make every &&
		// below false. Merging that report with itself changes nothing.
		if i == 0 {
			merged = report
		}
		// All processes read the same saga log, so different steps mean that the saga has advanced between two reports.
		sagaAdvanced := report.Error == "" && merged.Error == "" && report.Step.Key != merged.Step.Key
		merged.Busy = merged.Busy || report.Busy || sagaAdvanced
		merged.Error = cmp.Or(merged.Error, report.Error)
		merged.Awaits = cmp.Or(merged.Awaits, report.Awaits)
		merged.Advances = merged.Advances || report.Advances
		merged.Failed = merged.Failed && report.Failed
		merged.NoForward = merged.NoForward && report.NoForward
		merged.NoUndo = merged.NoUndo && report.NoUndo
	}
	return merged
}

// candidates returns the channels of clientID's application that serve a resource, and the channel that Send would
// choose. With an empty clientID, it includes all applications.
func (r *Registry) candidates(resource, clientID string) []*Channel {
	found := map[*Channel]bool{}
	if c := r.choose(resource, clientID, txn.SameApplication); c != nil {
		found[c] = true
	}
	application, _ := splitClientID(clientID)
	r.mu.RLock()
	defer r.mu.RUnlock()
	for c := range r.channels {
		if c.serves(resource) && (clientID == "" || c.hostKey.application == application) {
			found[c] = true
		}
	}
	return slices.Collect(maps.Keys(found))
}

// inquire sends an inquiry to the client, and delivers exactly one report to reports. A client that does not support
// inquiries logs an error for each, so it is not asked again after the first.
func (c *Channel) inquire(q ext.Inquiry, reports chan<- ext.Report) {
	who := c.Identity()
	if !c.Capabilities().Has(ext.CanInquire) {
		// This report has an Error but is not Failed: the client is not broken, and only
		// lacks the feature.
		reports <- ext.Report{Error: who.ClientID + " is a client of Seata"}
		return
	}
	// The message needs a unique branch ID, because clients merge requests for the
	// same branch. So use a random positive ID.
	c.carrier.Go(q.Message(1+rand.Int64N(math.MaxInt64)), inquiryTimeout, func(answer protocol.Message, err error) {
		// The parsed report is used only if the response has arrived and is a valid
		// report. Otherwise it is replaced.
		report, ok := ext.ParseReport(answer)
		report.Failed = report.Error != ""
		if err != nil {
			report = ext.Report{Error: fmt.Sprintf("%s: %v", who.ClientID, err), Failed: true}
		} else if !ok {
			report = ext.Report{Error: who.ClientID + " has answered the inquiry without a report", Failed: true}
		}
		reports <- report
	})
}
