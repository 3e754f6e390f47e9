package cli

import (
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/ioc"
)

// commitArguments are the unparsed arguments of `lockfs commit`: values, --file flags and --if
// flags.
type commitArguments struct {
	values     []string // NAME=VALUE
	sources    []string // NAME=FILE
	conditions []string // NAME=GENERATION
}

// parse returns the update for each named file. It reads the files that --file refers to.
func (a commitArguments) parse(stdin io.Reader) ([]ioc.FileUpdate, error) {
	if len(a.values)+len(a.sources) == 0 {
		return nil, exit.Usagef("commit", "NAME=VALUE is missing")
	}

	p := commitParser{positions: map[string]int{}, stdin: stdin, bytesLeft: ioc.MaxUpdateSize}
	for _, kind := range []struct {
		form  string
		words []string
		apply func(*ioc.FileUpdate, string) error
	}{{"NAME=VALUE", a.values, p.addValue}, {"NAME=GENERATION", a.conditions, p.addCondition}, {"NAME=FILE", a.sources, p.addSource}} {
		for _, word := range kind.words {
			name, text, found := strings.Cut(word, "=")
			if !found || name == "" {
				return nil, exit.Usagef("commit", "%q: expected %s", word, kind.form)
			}
			if strings.Contains(name, "/") {
				return nil, exit.Usagef("commit", "%q contains a slash: all files must be directly in DIR", name)
			}
			if err := kind.apply(p.fileNamed(name), text); err != nil {
				return nil, err
			}
		}
	}
	return p.files, nil
}

// A commitParser collects each file's new value and --if condition from the command line.
type commitParser struct {
	files     []ioc.FileUpdate
	positions map[string]int // index into files, by file name
	stdin     io.Reader      // nil once it has been consumed
	bytesLeft int64          // remaining size limit for --file values
}

func (p *commitParser) fileNamed(name string) *ioc.FileUpdate {
	if _, ok := p.positions[name]; !ok {
		p.positions[name] = len(p.files)
		p.files = append(p.files, ioc.FileUpdate{Name: name})
	}
	return &p.files[p.positions[name]]
}

func (p *commitParser) addValue(f *ioc.FileUpdate, value string) error {
	if f.SetsValue {
		return exit.Usagef("commit", "%q has two values: pass only one", f.Name)
	}
	f.SetsValue, f.Value = true, []byte(value)
	return nil
}

func (p *commitParser) addCondition(f *ioc.FileUpdate, generation string) (err error) {
	if f.ChecksGeneration {
		return exit.Usagef("commit", "%q has two conditions: pass only one", f.Name)
	}
	f.Generation, err = strconv.ParseUint(generation, 10, 64)
	if err != nil {
		return exit.Usagef("commit", "--if %q: the generation must be a whole number, 0 or more", f.Name+"="+generation)
	}
	f.ChecksGeneration = true
	return nil
}

func (p *commitParser) addSource(f *ioc.FileUpdate, path string) error {
	if path == "-" && p.stdin == nil {
		return exit.Usagef("commit", "only one value can come from standard input")
	}
	value, err := p.readSource(path)
	if err != nil {
		return &exit.Error{Op: "commit", What: "--file: " + err.Error(), Do: "pass a readable file", Code: exit.NoInput}
	}
	p.bytesLeft -= int64(len(value))
	return p.addValue(f, string(value))
}

// readSource reads the file at path, or standard input for "-". It reads at most one byte more than
// the commit size limit, which is enough for the commit to be rejected as too large.
func (p *commitParser) readSource(path string) ([]byte, error) {
	source := p.stdin
	if path == "-" {
		p.stdin = nil
	} else {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		source = file
	}
	return io.ReadAll(io.LimitReader(source, p.bytesLeft+1))
}
