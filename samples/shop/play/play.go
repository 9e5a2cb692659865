package play

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/qiao-tx/qiao/samples/shop/service"
)

// ErrUsage means that a setting is wrong.
var ErrUsage = errors.New("wrong setting")

// Report is the result of Run: the shop's settings, the course of each order, and the final audit.
type Report struct {
	RPC        string            `json:"rpc"`
	Mode       service.Mode      `json:"mode"`
	Languages  map[string]string `json:"languages"` // by service
	Orders     []Order           `json:"orders"`
	Books      Books             `json:"books"`
	Consistent bool              `json:"consistent"`
}

// storyRun is the state of one call of Run: a running shop, and the watch, which
// follows its transactions by reading the messages between the services and the
// coordinator.
type storyRun struct {
	*shop
	out         io.Writer
	watch       *watch
	orderNumber int64 // number of the latest order
}

// Run starts a shop and plays the story, a fixed script of a few orders that are
// called scenes. It then audits the books: it compares the services' tables with the
// responses to the customers. It returns ErrInconsistent if the audit fails.
//
// The shop's files are removed at the end. After a failure they are kept, and the error names the directory with the
// logs.
func Run(ctx context.Context, cfg Config) (report Report, err error) {
	if err := cfg.Check(); err != nil {
		return report, err
	}
	steps, err := readSteps(service.SagaMachine)
	if err != nil {
		return report, err
	}
	w := newWatch(cfg.language, steps)
	s, err := openShop(ctx, cfg, initialGoods, w)
	if err != nil {
		return report, err
	}
	defer func() { err = s.close(err) }()
	story := &storyRun{shop: s, out: cfg.Out, watch: w}
	return story.run(ctx, cfg)
}

// run plays every scene of the story, and then audits the books.
func (s *storyRun) run(ctx context.Context, cfg Config) (Report, error) {
	report := Report{RPC: cfg.RPC, Mode: cfg.Mode, Languages: map[string]string{}}
	var descriptions []string
	for _, name := range service.Names {
		report.Languages[name] = cfg.language(name)
		descriptions = append(descriptions, name+" in "+cfg.language(name))
	}
	fmt.Fprintf(s.out, "a shop over %s, mode %s: %s\n", cfg.RPC, cfg.Mode, strings.Join(descriptions, ", "))

	for _, sc := range scenes(cfg.Mode, !cfg.NoKill) {
		orders, err := s.playScene(ctx, sc)
		report.Orders = append(report.Orders, orders...)
		if err != nil {
			return report, err
		}
	}

	var responses []orderResponse
	for _, o := range report.Orders {
		responses = append(responses, orderResponse{o.order, o.Answer, o.Outcome})
	}
	var err error
	report.Books, err = s.audit(ctx, initialGoods, responses)
	if err != nil {
		return report, err
	}
	printBooks(s.out, report.Books)
	report.Consistent = len(report.Books.Differences) == 0
	if !report.Consistent {
		return report, ErrInconsistent
	}
	return report, nil
}
