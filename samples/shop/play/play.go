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

// storyRun is the state of one call of Run: a running shop, and the watch that follows its transactions.
type show struct {
	*shop
	out    io.Writer
	watch  *watch
	number int64 // number of the latest order
}

// Run starts a shop, places the scripted orders of the story, and audits the books. It returns ErrInconsistent if the
// audit fails.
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
	story := &show{shop: s, out: cfg.Out, watch: w}
	return story.run(ctx, cfg)
}

// run plays every scene of the story, and then audits the books.
func (s *show) run(ctx context.Context, cfg Config) (Report, error) {
	report := Report{RPC: cfg.RPC, Mode: cfg.Mode, Languages: map[string]string{}}
	var staff []string
	for _, name := range service.Names {
		report.Languages[name] = cfg.language(name)
		staff = append(staff, name+" in "+cfg.language(name))
	}
	fmt.Fprintf(s.out, "a shop over %s, mode %s: %s\n", cfg.RPC, cfg.Mode, strings.Join(staff, ", "))

	for _, sc := range scenes(cfg.Mode, !cfg.NoKill) {
		orders, err := s.perform(ctx, sc)
		report.Orders = append(report.Orders, orders...)
		if err != nil {
			return report, err
		}
	}

	var told []answered
	for _, o := range report.Orders {
		told = append(told, answered{o.order, o.Answer, o.Outcome})
	}
	var err error
	report.Books, err = s.audit(ctx, initialGoods, told)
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
