// Package scrape fetches the Prometheus metrics of a server, summed by name.
package scrape

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// Limits of one page.
const (
	timeout  = time.Minute // what is measured may be busy
	maxBytes = 4 << 20
)

// Values are samples by metric name; those of one name that differ in labels
// are added up.
type Values map[string]float64

// Fetch reads the page at the URL. It may be retried.
func Fetch(ctx context.Context, url string) (Values, error) { return FetchBy(ctx, nil, url) }

// Dialer makes a connection.
type Dialer = func(ctx context.Context, network, address string) (net.Conn, error)

// FetchBy is Fetch; secure, unless nil, makes the connections to URLs that begin with https.
func FetchBy(ctx context.Context, secure Dialer, url string) (Values, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialTLSContext: secure}}
	resp, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("metrics: %s answers %s", url, resp.Status)
	}
	values, err := Parse(io.LimitReader(resp.Body, maxBytes))
	if err != nil {
		return nil, fmt.Errorf("metrics: %s: %w", url, err)
	}
	return values, nil
}

// Parse reads the text format.
func Parse(r io.Reader) (Values, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(r)
	if err != nil {
		return nil, err
	}
	samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, slices.Collect(maps.Values(families))...)
	values := Values{}
	for _, sample := range samples {
		values[string(sample.Metric[model.MetricNameLabel])] += float64(sample.Value)
	}
	return values, err
}
