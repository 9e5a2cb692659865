package load

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/internal/scrape"
)

// serverFigures is a snapshot of the server metrics that the report uses. batches
// counts the atomic changes of transactions that the server has written to its
// store.
type serverFigures struct {
	cpuSeconds, rssBytes, batches float64
}

// scrapeAll reads the metrics of all servers and adds up their figures.
func scrapeAll(ctx context.Context, o Options) (serverFigures, error) {
	var sum serverFigures
	for url := range strings.SplitSeq(o.Metrics, ",") {
		f, err := scrapeOne(ctx, o.Secure, url)
		if err != nil {
			return sum, err
		}
		sum.cpuSeconds += f.cpuSeconds
		sum.rssBytes += f.rssBytes
		sum.batches += f.batches
	}
	return sum, nil
}

func scrapeOne(ctx context.Context, secure scrape.Dialer, url string) (serverFigures, error) {
	values, err := scrape.FetchBy(ctx, secure, url)
	if err != nil {
		return serverFigures{}, err
	}
	var f serverFigures
	for _, want := range []struct {
		name  string
		value *float64
	}{
		{"process_cpu_seconds_total", &f.cpuSeconds},
		{"process_resident_memory_bytes", &f.rssBytes},
		{"qiao_batches_total", &f.batches},
	} {
		value, ok := values[want.name]
		if !ok {
			return serverFigures{}, fmt.Errorf("metrics: %s has no %s", url, want.name)
		}
		*want.value = value
	}
	return f, nil
}
