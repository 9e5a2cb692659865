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

// Limits for fetching one metrics page.
const (
	timeout  = time.Minute // the server may be under heavy load
	maxBytes = 4 << 20
)

// Values maps metric names to values. Samples that differ only in their labels are summed.
type Values map[string]float64

// Fetch fetches and parses the metrics page at url. It is safe to retry.
func Fetch(ctx context.Context, url string) (Values, error) { return FetchBy(ctx, nil, url) }

// Dialer opens a network connection.
type Dialer = func(ctx context.Context, network, address string) (net.Conn, error)

// FetchBy is like [Fetch], but uses dialTLS, if it is not nil, to open the connections for https URLs.
func FetchBy(ctx context.Context, dialTLS Dialer, url string) (Values, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialTLSContext: dialTLS}}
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

// Parse parses metrics in the Prometheus text format.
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
