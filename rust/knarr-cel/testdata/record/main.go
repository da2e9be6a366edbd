// Asks Kubernetes' own code about the expressions in ../expressions.txt, for the data in ../data.json, and writes the answers
// to ../recorded.json. For the expressions of policies, see admission.go.
//
// For each expression there is its type, the estimated cost, and what the evaluation on the object yields and costs; or why
// it does not compile. Run it with `go run .` in this folder.
package main

import (
	"encoding/json"
	"os"
	"strings"

	"github.com/google/cel-go/cel"
	"github.com/google/cel-go/checker"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/common/types/ref"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	v1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	schemacel "k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/model"
	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/version"
	celconfig "k8s.io/apiserver/pkg/apis/cel"
	apiservercel "k8s.io/apiserver/pkg/cel"
	"k8s.io/apiserver/pkg/cel/environment"
	"k8s.io/apiserver/pkg/cel/library"
)

type Data struct {
	Schema json.RawMessage `json:"schema"`
	Object json.RawMessage `json:"object"`
	Old    json.RawMessage `json:"old"`
}

type Answer struct {
	Expression string  `json:"expression"`
	Error      string  `json:"error,omitempty"`
	Type       string  `json:"type,omitempty"`
	Estimate   uint64  `json:"estimate,omitempty"`
	Value      *string `json:"value,omitempty"`
	Fault      string  `json:"fault,omitempty"`
	Cost       uint64  `json:"cost,omitempty"`
	// Composed is what the policy's variables cost.
	Composed int64 `json:"composed,omitempty"`
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// sizes tells the estimator how large declared data may be.
type sizes struct{ root *apiservercel.DeclType }

func (s sizes) EstimateSize(element checker.AstNode) *checker.SizeEstimate {
	if len(element.Path()) == 0 {
		return nil
	}
	at := s.root
	for _, name := range element.Path()[1:] {
		switch name {
		case "@items", "@values":
			at = at.ElemType
		case "@keys":
			at = at.KeyType
		default:
			field, ok := at.Fields[name]
			if !ok {
				return nil
			}
			at = field.Type
		}
		if at == nil {
			return nil
		}
	}
	return &checker.SizeEstimate{Min: 0, Max: uint64(at.MaxElements)}
}

func (sizes) EstimateCallCost(string, string, *checker.AstNode, []checker.AstNode) *checker.CallEstimate {
	return nil
}

func value(raw json.RawMessage, s *schema.Structural) ref.Val {
	var v any
	must(utiljson.Unmarshal(raw, &v))
	return schemacel.UnstructuredToVal(v, s)
}

// expressions reads a file with an expression on each line.
func expressions(path string) []string {
	read, err := os.ReadFile(path)
	must(err)
	found := []string{}
	for _, line := range strings.Split(string(read), "\n") {
		if line != "" && !strings.HasPrefix(line, "#") {
			found = append(found, line)
		}
	}
	return found
}

func main() {
	admission()
	read, err := os.ReadFile("../data.json")
	must(err)
	var data Data
	must(json.Unmarshal(read, &data))

	var external v1.JSONSchemaProps
	must(json.Unmarshal(data.Schema, &external))
	var internal apiextensions.JSONSchemaProps
	must(v1.Convert_v1_JSONSchemaProps_To_apiextensions_JSONSchemaProps(&external, &internal, nil))
	structural, err := schema.NewStructural(&internal)
	must(err)
	decl := model.SchemaDeclType(structural, true).MaybeAssignTypeName("selfType")
	env, err := environment.MustBaseEnvSet(environment.DefaultCompatibilityVersion()).Extend(
		environment.VersionedOptions{
			IntroducedVersion: version.MajorMinor(1, 0),
			EnvOptions: []cel.EnvOption{
				cel.Variable("self", decl.CelType()),
				cel.Variable("oldSelf", types.NewOptionalType(decl.CelType())),
			},
			DeclTypes: []*apiservercel.DeclType{decl},
		})
	must(err)
	full := model.WithTypeAndObjectMeta(structural)
	variables := map[string]any{
		"self":    value(data.Object, full),
		"oldSelf": types.OptionalOf(value(data.Old, full)),
	}
	estimator := &library.CostEstimator{SizeEstimator: sizes{decl}}
	answers := []Answer{}
	for _, expression := range expressions("../expressions.txt") {
		answers = append(answers, ask(env.NewExpressionsEnv(), estimator, expression, variables))
	}
	write("../recorded.json", answers)
}

func ask(env *cel.Env, estimator *library.CostEstimator, expression string, variables map[string]any) Answer {
	answer := Answer{Expression: expression}
	ast, issues := env.Compile(expression)
	if issues != nil {
		answer.Error = "compilation failed: " + issues.String()
		return answer
	}
	program, err := env.Program(ast, cel.CostLimit(celconfig.PerCallLimit), cel.CostTracking(estimator))
	if err != nil {
		answer.Error = "program instantiation failed: " + err.Error()
		return answer
	}
	estimate, err := env.EstimateCost(ast, estimator)
	must(err)
	answer.Estimate = estimate.Max
	answer.Type = cel.FormatCELType(ast.OutputType())
	out, details, err := program.Eval(variables)
	if cost := details.ActualCost(); cost != nil {
		answer.Cost = *cost
	}
	if err != nil {
		answer.Fault = err.Error()
		return answer
	}
	text := types.Format(out)
	answer.Value = &text
	return answer
}
