package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
)

// These constants limit the sampling in checkSagas. For each sampled saga, the
// server sends the application an inquiry: a request to report the saga's state. The
// application reads that state from its saga log, the tables in which it records its
// sagas' steps. The sample is small, because each inquiry makes every replica of the
// application read the log.
const (
	sampleSize = 3
	// minSampleAge excludes young sagas, which a short outage may merely have delayed.
	minSampleAge = time.Minute
	// maxSamplePages limits how many pages of transactions are searched for an application's sagas.
	maxSamplePages = 10
	// maxConcurrentSamples is how many applications are sampled concurrently.
	maxConcurrentSamples = 8
)

// sagaEngine identifies the processes that share a saga log, by their application and transaction group.
type sagaEngine struct{ application, group string }

// checkSagas reports applications that cannot read their open sagas from their saga log. The server cannot detect that
// by itself, because such sagas look as if they were just waiting. So checkSagas requests the details of a few sagas of
// each application, which makes the server send an inquiry to the application.
func (d *doctor) checkSagas(ctx context.Context) {
	services, err := d.Client.Services(ctx)
	if err != nil {
		d.note("sagas", "it is unknown whether applications can read their sagas: "+err.Error(), "run the command again")
		return
	}
	for engines := range slices.Chunk(sagaEngines(services.Items), maxConcurrentSamples) {
		samples := make([]sagaSample, len(engines))
		var wg sync.WaitGroup
		for i, engine := range engines {
			wg.Go(func() { samples[i] = d.sampleSagas(ctx, engine) })
		}
		wg.Wait()
		for i, engine := range engines {
			d.reportSample(engine, samples[i])
		}
	}
}

// sagaEngines returns the connected applications that run sagas. They are recognized by a resource named
// "application#group".
func sagaEngines(services []operator.Service) (engines []sagaEngine) {
	for _, s := range services {
		engine := sagaEngine{s.Application, s.Group}
		if slices.Contains(s.Resources, s.Application+"#"+s.Group) && !slices.Contains(engines, engine) {
			engines = append(engines, engine)
		}
	}
	return engines
}

// sagaSample holds the results of the inquiries about one application's sagas.
type sagaSample struct {
	asked      int
	unreadable []operator.Details
	// err is set if a request to the server failed.
	err error
}

func (d *doctor) sampleSagas(ctx context.Context, engine sagaEngine) (s sagaSample) {
	xids, err := d.openSagas(ctx, engine)
	if err != nil {
		return sagaSample{err: err}
	}
	for _, x := range xids {
		details, err := d.Client.Transaction(ctx, x)
		if isNotFound(err) {
			continue // the saga has just ended
		}
		if err != nil {
			return sagaSample{err: err}
		}
		s.asked++
		if details.InquiryError != "" {
			s.unreadable = append(s.unreadable, details)
		}
	}
	return s
}

// openSagas returns the XIDs of up to sampleSize open sagas of an application.
func (d *doctor) openSagas(ctx context.Context, engine sagaEngine) (xids []string, err error) {
	filter := operator.Filter{
		Application: engine.application, Group: engine.group, OlderThan: minSampleAge,
		Statuses: []string{protocol.StatusBegin.String(), protocol.StatusCommitRetrying.String()},
	}
	for range maxSamplePages {
		page, err := d.Client.Transactions(ctx, filter)
		if err != nil {
			return nil, err
		}
		for _, t := range page.Items {
			// The transaction name of a saga always has this prefix.
			if strings.HasPrefix(t.Name, "$Saga_") {
				xids = append(xids, t.XID)
			}
		}
		if len(xids) >= sampleSize || page.Next == "" {
			break
		}
		filter.Cursor = page.Next
	}
	return xids[:min(len(xids), sampleSize)], nil
}

// reportSample records a finding if an application cannot read some of its sampled sagas. The finding is a problem if
// the application can read none of them, and otherwise a note.
func (d *doctor) reportSample(engine sagaEngine, s sagaSample) {
	if s.err != nil {
		d.note("sagas", fmt.Sprintf("it is unknown whether %s can read its sagas: %v", engine.application, s.err), "run the command again")
		return
	}
	if len(s.unreadable) == 0 {
		return
	}
	first := &s.unreadable[0]
	found := fmt.Sprintf("%s cannot read %d of the %d open sagas that it was asked about, such as %s: %s",
		engine.application, len(s.unreadable), s.asked, first.XID, clip.EllipsisRunes(first.InquiryError, 400))
	report := d.note
	if len(s.unreadable) == s.asked {
		report = d.problem
	}
	report("sagas", found, "repair the database of its saga log, or restart its processes if they hang; `qiao doctor --dsn '…'` checks that database")
}
