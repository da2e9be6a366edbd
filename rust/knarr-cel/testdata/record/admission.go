package main

import (
	"context"
	"encoding/json"
	"os"
	"strings"

	"github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/interpreter"

	"k8s.io/apimachinery/pkg/runtime/schema"
	utiljson "k8s.io/apimachinery/pkg/util/json"
	plugincel "k8s.io/apiserver/pkg/admission/plugin/cel"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/cel/environment"
	"k8s.io/apiserver/pkg/cel/library"
)

// expression may have a result of any type.
type expression struct{ name, source string }

func (e expression) GetName() string        { return e.name }
func (e expression) GetExpression() string  { return e.source }
func (expression) ReturnTypes() []*cel.Type { return []*cel.Type{cel.AnyType} }

// getters allows the verb get only. Its reason is the question.
func getters(_ context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
	reason := a.GetUser().GetName() + " " + a.GetVerb() + " " + a.GetPath() + a.GetAPIGroup() + "/" + a.GetResource() + "/" +
		a.GetSubresource() + " " + a.GetNamespace() + "/" + a.GetName()
	if a.GetVerb() == "get" {
		return authorizer.DecisionAllow, reason, nil
	}
	return authorizer.DecisionNoOpinion, reason, nil
}

// admission asks about the expressions in ../admission.txt, for the data in ../admission.json, as policies evaluate them.
func admission() {
	read, err := os.ReadFile("../admission.json")
	must(err)
	data := map[string]any{}
	must(utiljson.Unmarshal(read, &data))

	compiler, err := plugincel.NewCompositedCompiler(environment.MustBaseEnvSet(environment.DefaultCompatibilityVersion()))
	must(err)
	options := plugincel.OptionalVariableDeclarations{HasParams: true, HasAuthorizer: true}
	for _, variable := range data["variables"].([]any) {
		fields := variable.(map[string]any)
		given := expression{fields["name"].(string), fields["expression"].(string)}
		compiler.CompileAndStoreVariable(given, options, environment.StoredExpressions)
	}

	options.HasPatchTypes = true
	anna := &user.DefaultInfo{Name: "anna"}
	data["authorizer"] = library.NewAuthorizerVal(anna, authorizer.AuthorizerFunc(getters))
	data["authorizer.requestResource"] = library.NewResourceAuthorizerVal(anna, authorizer.AuthorizerFunc(getters), resource{})
	answers := []Answer{}
	for _, source := range expressions("../admission.txt") {
		answer := Answer{Expression: source}
		result := compiler.CompileCELExpression(expression{source: source}, options, environment.NewExpressions)
		if result.Error != nil {
			answer.Error = result.Error.Error()
			answers = append(answers, answer)
			continue
		}
		answer.Type = cel.FormatCELType(result.OutputType)
		ctx := compiler.CreateContext(context.Background())
		activation, err := interpreter.NewActivation(data)
		must(err)
		data["variables"] = ctx.Variables(activation)
		out, details, err := result.Program.ContextEval(ctx, activation)
		if cost := details.ActualCost(); cost != nil {
			answer.Cost = *cost
		}
		answer.Composed = ctx.GetAndResetCost()
		if err != nil {
			answer.Fault = err.Error()
		} else {
			text := types.Format(out)
			if name := out.Type().TypeName(); strings.HasPrefix(name, "kubernetes.") {
				text = name
			}
			answer.Value = &text
		}
		answers = append(answers, answer)
	}
	write("../admission-recorded.json", answers)
}

func write(path string, answers []Answer) {
	out, err := os.Create(path)
	must(err)
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	must(encoder.Encode(answers))
	must(out.Close())
}

// resource is what the request is about.
type resource struct{}

func (resource) GetName() string        { return "web" }
func (resource) GetNamespace() string   { return "a" }
func (resource) GetSubresource() string { return "" }
func (resource) GetResource() schema.GroupVersionResource {
	return schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "things"}
}
