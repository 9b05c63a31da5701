/* Prints the path of the MPI library and the constants of its ABI, a name and a value on each line. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <mpi.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#define NUMBER(expression) printf(#expression " %lld\n", (long long)(intptr_t)(expression))
#define HANDLE(constant) handle(#constant, (uintptr_t)(constant))

/* A handle is the address of a symbol or a number. */
static void handle(const char *name, uintptr_t value) {
    Dl_info info;
    if (dladdr((void *)value, &info) && info.dli_saddr == (void *)value)
        printf("%s %s\n", name, info.dli_sname);
    else
        printf("%s %#lx\n", name, (unsigned long)value);
}

int main(void) {
    /* The call keeps the library linked, and is allowed before MPI_Init. */
    int version, subversion;
    Dl_info info;
    if (MPI_Get_version(&version, &subversion) != MPI_SUCCESS || !dladdr(dlsym(RTLD_NEXT, "PMPI_Init"), &info))
        return 1;
    printf("library %s\n", info.dli_fname);

    NUMBER(sizeof(MPI_Comm));
    NUMBER(sizeof(MPI_Datatype));
    NUMBER(sizeof(MPI_Errhandler));
    NUMBER(sizeof(MPI_Group));
    NUMBER(sizeof(MPI_Info));
    NUMBER(sizeof(MPI_Message));
    NUMBER(sizeof(MPI_Op));
    NUMBER(sizeof(MPI_Request));
    NUMBER(sizeof(MPI_Win));
    NUMBER(sizeof(MPI_File));
    NUMBER(sizeof(MPI_Aint));
    NUMBER(sizeof(MPI_Count));
    NUMBER(sizeof(MPI_Offset));
    NUMBER(sizeof(MPI_T_enum));
    NUMBER(sizeof(MPI_T_cvar_handle));
    NUMBER(sizeof(MPI_T_pvar_handle));
    NUMBER(sizeof(MPI_T_pvar_session));
    NUMBER(sizeof(MPI_Status));
    printf("MPI_SOURCE %zu\n", offsetof(MPI_Status, MPI_SOURCE));
    printf("MPI_TAG %zu\n", offsetof(MPI_Status, MPI_TAG));
    printf("MPI_ERROR %zu\n", offsetof(MPI_Status, MPI_ERROR));

    NUMBER(MPI_SUCCESS);
    NUMBER(MPI_UNDEFINED);
    NUMBER(MPI_STATUS_IGNORE);
    NUMBER(MPI_STATUSES_IGNORE);
    NUMBER(MPI_IN_PLACE);
    NUMBER(MPI_ANY_SOURCE);
    NUMBER(MPI_ANY_TAG);
    NUMBER(MPI_PROC_NULL);
    NUMBER(MPI_ROOT);
    NUMBER(MPI_THREAD_MULTIPLE);
    NUMBER(MPI_ERR_IN_STATUS);
    NUMBER(MPI_ERR_PENDING);
    NUMBER(MPI_ORDER_C);
    NUMBER(MPI_CART);
    NUMBER(MPI_GRAPH);
    NUMBER(MPI_DIST_GRAPH);
    NUMBER(MPI_TAG_UB);
    NUMBER(MPI_HOST);
    NUMBER(MPI_IO);
    NUMBER(MPI_WTIME_IS_GLOBAL);
    NUMBER(MPI_APPNUM);
    NUMBER(MPI_LASTUSEDCODE);
    NUMBER(MPI_UNIVERSE_SIZE);
    NUMBER(MPI_COMBINER_NAMED);
    NUMBER(MPI_COMBINER_DUP);
    NUMBER(MPI_COMBINER_CONTIGUOUS);
    NUMBER(MPI_COMBINER_VECTOR);
    NUMBER(MPI_COMBINER_HVECTOR);
    NUMBER(MPI_COMBINER_INDEXED);
    NUMBER(MPI_COMBINER_HINDEXED);
    NUMBER(MPI_COMBINER_INDEXED_BLOCK);
    NUMBER(MPI_COMBINER_HINDEXED_BLOCK);
    NUMBER(MPI_COMBINER_STRUCT);
    NUMBER(MPI_COMBINER_SUBARRAY);
    NUMBER(MPI_COMBINER_RESIZED);

    HANDLE(MPI_COMM_WORLD);
    HANDLE(MPI_COMM_SELF);
    HANDLE(MPI_COMM_NULL);
    HANDLE(MPI_DATATYPE_NULL);
    HANDLE(MPI_REQUEST_NULL);
    HANDLE(MPI_BYTE);
    HANDLE(MPI_PACKED);
    return 0;
}
