package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/internal/wiretap"
	"github.com/qiao-tx/qiao/protocol/wiretext"
)

func newFrameProxyCommand() *cobra.Command {
	var asJSON, insecure bool
	cmd := &cobra.Command{
		Use:   "proxy LISTEN TARGET",
		Short: "Forward connections and show their messages",
		Long: `proxy listens at LISTEN, forwards each connection to TARGET, and prints a line for
each message: → to the target and ← from it, with names instead of numbers. Point a
client at LISTEN instead of its coordinator. All bytes are forwarded unchanged,
whether or not they can be decoded.

The proxy sees only the connections that clients open to LISTEN. If clients send
credentials, the output contains them.

An interrupt stops the proxy and closes the connections.`,
		Example: `  qiao frame proxy 127.0.0.1:8092 127.0.0.1:8091
  qiao frame proxy --json 127.0.0.1:8092 tc.internal:8091 > traffic.jsonl`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 {
				return usageError{fmt.Errorf("%s takes LISTEN and TARGET, each host:port (see %q)", cmd.CommandPath(), cmd.CommandPath()+" --help")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkProxyAddresses(args[0], args[1], insecure); err != nil {
				return usageError{err}
			}
			listener, err := net.Listen("tcp", args[0])
			if err != nil {
				return fmt.Errorf("listen on %s: %w; choose another LISTEN address", args[0], err)
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "forwarding %s to %s\n", listener.Addr(), args[1])
			printer := trafficPrinter{out: cmd.OutOrStdout(), encoder: newJSONLineEncoder(cmd.OutOrStdout()), asJSON: asJSON}
			proxy := wiretap.Proxy{Target: args[1], Show: printer.show}
			return errors.Join(proxy.Serve(cmd.Context(), listener), printer.err)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON objects, one on each line, as decode does")
	cmd.Flags().BoolVar(&insecure, "insecure-listen", false, "allow a LISTEN address that other machines can reach")
	return cmd
}

// checkProxyAddresses validates both addresses. Unless insecure is set, listen must be a loopback address, because the
// proxy exposes target to anyone who can reach it.
func checkProxyAddresses(listen, target string, insecure bool) error {
	for name, address := range map[string]string{"LISTEN": listen, "TARGET": target} {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return fmt.Errorf("%s %q: want host:port, such as 127.0.0.1:8092", name, address)
		}
	}
	host, _, _ := net.SplitHostPort(listen)
	isLoopback := host == "localhost" || net.ParseIP(host).IsLoopback()
	if !insecure && !isLoopback {
		return fmt.Errorf("LISTEN %s: anyone who can reach this address can reach %s; "+
			"listen on a loopback address, or add --insecure-listen if the network itself is trusted", listen, target)
	}
	return nil
}

// trafficPrinter prints the events of a wiretap.Proxy, as text or as JSON.
type trafficPrinter struct {
	out        io.Writer
	encoder    *json.Encoder
	asJSON     bool
	translator wiretext.Translator
	err        error // first error from writing the output
}

func (p *trafficPrinter) show(e wiretap.Event) {
	if p.err != nil {
		return // stop printing; the proxy keeps forwarding
	}
	if p.asJSON {
		p.err = p.printJSON(e)
		return
	}
	arrow := "→"
	if e.Direction == wiretap.FromTarget {
		arrow = "←"
	}
	if e.Note != "" {
		arrow = "·"
	}
	prefix := fmt.Sprintf("%s #%d %s ", e.At.Format("15:04:05.000000"), e.Connection, arrow)
	for _, line := range p.textLines(e) {
		if _, err := io.WriteString(p.out, prefix+line+"\n"); err != nil {
			p.err = err
			return
		}
	}
}

// textLines formats an event as lines of text: its note, its decoded frame, or the reason why the frame is unreadable.
func (p *trafficPrinter) textLines(e wiretap.Event) []string {
	if e.Note != "" {
		return []string{e.Note}
	}
	f, err := p.translatePiece(e.Piece, p.translator.Read)
	if err != nil {
		failure := newFailureObject(frameOrigin{}, e.Piece, err)
		return []string{fmt.Sprintf("unreadable at byte %d: %s", failure.Offset, strings.ReplaceAll(failure.Error, "\n", " "))}
	}
	return f.Lines()
}

// translatePiece calls translate with the piece's frame. If the piece holds an error instead of a frame, it returns
// that error.
func (p *trafficPrinter) translatePiece(piece wiretap.Piece, translate func([]byte) (*wiretext.Frame, error)) (*wiretext.Frame, error) {
	if piece.Err != nil {
		return nil, piece.Err
	}
	return translate(piece.Frame)
}

// printJSON prints an event as JSON. The opening or closing of a connection is printed as an object with a "note" field.
func (p *trafficPrinter) printJSON(e wiretap.Event) error {
	o := frameOrigin{Time: timeText(e.At), Connection: e.Connection, Direction: "c2s"}
	if e.Direction == wiretap.FromTarget {
		o.Direction = "s2c"
	}
	if e.Note != "" {
		o.Direction = ""
		return p.encoder.Encode(struct {
			frameOrigin
			Note string `json:"note"`
		}{o, e.Note})
	}
	f, err := p.translatePiece(e.Piece, p.translator.Decode)
	if err != nil {
		return p.encoder.Encode(newFailureObject(o, e.Piece, err))
	}
	return p.encoder.Encode(frameObject{o, f})
}
