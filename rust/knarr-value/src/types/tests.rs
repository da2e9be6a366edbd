use super::*;
use crate::value;

const TABLE: &str = r##"{"format":1,"types":[
 {"n":"x.Inner","a":1,"f":[{"n":"s","s":"string","p":1,"z":1},{"n":"n","s":"int32","p":2,"e":1}],"w":[0,1]},
 {"n":"x.Outer","k":[["","v1","Outer"]],"f":[
   {"n":"inner","s":"#0","p":1,"z":1,"a":1},
   {"n":"list","s":"[]#0","p":2,"e":1,"l":"map","k":["s"],"ps":"merge,retainKeys","pk":"s"},
   {"n":"map","s":"{}Quantity","p":1,"x":1,"r":1}],"w":[0,1,[3,[2]]]}]}"##;

#[test]
fn tables_are_read() {
    let t = TypeTable::load(TABLE.as_bytes()).unwrap();
    let id = t.id("x.Outer").unwrap();
    assert_eq!(t.id_of_kind("", "v1", "Outer"), Some(id));
    let outer = t.get(id);
    let list = outer.field("list").unwrap();
    assert_eq!((list.list, list.patch, list.keys.len()), (ListType::Map, PatchStrategy::MergeRetainKeys, 1));
    assert_eq!(list.shape, Shape::List(Box::new(Shape::Struct(TypeId(0)))));
    assert!(outer.field("map").unwrap().pointer && outer.field("map").unwrap().required);
    assert_eq!(outer.wire[2], WireItem::Nested(3, vec![WireItem::Field(2)]));
    assert_eq!(Value::Map(t.zero_struct(id)), value!({"inner": {"s": ""}}));
}

#[test]
fn a_type_may_refer_to_itself_but_not_to_a_missing_type() {
    let build = |target| {
        let fields = vec![Field::new("next", Shape::Struct(TypeId(target)))];
        TypeTable::build(vec![Type { name: "x.Link".into(), fields, ..Type::default() }])
    };
    assert_eq!(build(0).unwrap().id("x.Link"), Some(TypeId(0)));
    assert!(build(1).is_err());
}

#[test]
fn damaged_tables_are_refused() {
    for bad in [
        "",
        "x",
        "{}",
        r#"{"format":2}"#,
        r##"{"format":1,"types":[{"n":"a","f":[{"n":"b","s":"#7"}]}]}"##,
        r#"{"format":1,"types":[{"n":"a","w":[0]}]}"#,
        r#"{"format":1,"types":[{"n":"a"},{"n":"a"}]}"#,
        r#"{"format":1,"types":[{"n":"a","f":[{"n":"b","s":"complex"}]}]}"#,
    ] {
        assert!(matches!(TypeTable::load(bad.as_bytes()), Err(Error::Table(_))), "{bad}");
    }
}
